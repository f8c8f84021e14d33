from django.db import models


class Item(models.Model):
    name = models.TextField(unique=True)
    checked = models.BooleanField(null=True)
    parent = models.ForeignKey("self", models.CASCADE, null=True)


class Cart(models.Model):
    """Its events are built at commit."""

    total = models.IntegerField()
