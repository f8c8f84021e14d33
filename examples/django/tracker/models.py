from django.db import models


class Issue(models.Model):
    title = models.TextField()
    private_notes = models.TextField(default="")
    updated_at = models.DateTimeField(auto_now=True)
