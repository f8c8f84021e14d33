import uuid

from django.db import models

from plane.db.mixins import SoftDeletionQuerySet


class Row(models.Model):
    id = models.UUIDField(primary_key=True, default=uuid.uuid4)
    workspace_id = models.UUIDField(default=uuid.UUID(int=1))
    created_by_id = models.UUIDField(null=True)
    updated_by_id = models.UUIDField(null=True)
    created_at = models.DateTimeField(auto_now_add=True)
    updated_at = models.DateTimeField(auto_now=True)
    deleted_at = models.DateTimeField(null=True)

    objects = SoftDeletionQuerySet.as_manager()

    class Meta:
        abstract = True


class Issue(Row):
    name = models.TextField()
    archived_at = models.DateField(null=True)

    class Meta:
        db_table = "issues"


class IssueAssignee(Row):
    issue_id = models.UUIDField()
    assignee_id = models.UUIDField()

    class Meta:
        db_table = "issue_assignees"


class Comment(Row):
    issue_id = models.UUIDField()
    description_id = models.UUIDField(null=True)

    class Meta:
        db_table = "issue_comments"


class Link(Row):
    issue_id = models.UUIDField()
    url = models.TextField()

    class Meta:
        db_table = "issue_links"


class WebhookLog(models.Model):
    id = models.UUIDField(primary_key=True)
    response_status = models.TextField()

    class Meta:
        db_table = "webhook_logs"
