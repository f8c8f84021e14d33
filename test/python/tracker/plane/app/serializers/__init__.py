from contextlib import suppress

from django.db import IntegrityError
from django.utils.timezone import now
from rest_framework import serializers

from plane.app.serializers.base import BaseSerializer
from plane.db.models import Issue, IssueAssignee


class IssueSerializer(BaseSerializer):
    name = serializers.CharField()
    assignees = serializers.ListField(child=serializers.UUIDField(allow_null=True))

    def create(self, validated_data):
        issue = Issue.objects.create(name=validated_data["name"], created_by_id=validated_data["author"])
        return self.update(issue, validated_data)

    def update(self, issue, validated_data):
        """Replaces the whole list in bulk. The new rows name the issue's author, and the old ones no editor."""
        IssueAssignee.objects.filter(issue_id=issue.pk, deleted_at=None).update(deleted_at=now())
        with suppress(IntegrityError):
            IssueAssignee.objects.bulk_create(IssueAssignee(issue_id=issue.pk, assignee_id=each, created_by_id=issue.created_by_id)
                                              for each in validated_data["assignees"])
        return issue


class WebhookLogSerializer(BaseSerializer):
    response_status = serializers.CharField()
