from django.db import models


class SoftDeletionQuerySet(models.QuerySet):
    pass
