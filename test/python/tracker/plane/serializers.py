"""The test appends the method of the guide to the last class."""

from django.db import transaction  # noqa: F401
from django.utils.timezone import now
from rest_framework import serializers

from plane.models import Assignee, Issue


class IssueSerializer(serializers.Serializer):
    name = serializers.CharField()
    assignees = serializers.ListField(child=serializers.UUIDField())

    def create(self, validated_data):
        issue = Issue.objects.create(name=validated_data["name"], created_by_id=validated_data["author"])
        return self.update(issue, validated_data)

    def update(self, issue, validated_data):
        """Replaces the whole list in bulk. The new rows name the issue's author, and the old ones no editor."""
        Assignee.objects.filter(issue_id=issue.pk, deleted_at=None).update(deleted_at=now())
        Assignee.objects.bulk_create(Assignee(issue_id=issue.pk, assignee_id=each, created_by_id=issue.created_by_id)
                                     for each in validated_data["assignees"])
        return issue
