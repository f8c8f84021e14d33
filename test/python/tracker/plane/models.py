import uuid

from django.db import models


class Row(models.Model):
    id = models.UUIDField(primary_key=True, default=uuid.uuid4)
    workspace_id = models.UUIDField(default=uuid.UUID(int=1))
    created_by_id = models.UUIDField(null=True)
    updated_by_id = models.UUIDField(null=True)
    created_at = models.DateTimeField(auto_now_add=True)
    updated_at = models.DateTimeField(auto_now=True)
    deleted_at = models.DateTimeField(null=True)

    class Meta:
        abstract = True


class Issue(Row):
    name = models.TextField()

    class Meta:
        db_table = "issues"


class Assignee(Row):
    issue_id = models.UUIDField()
    assignee_id = models.UUIDField()

    class Meta:
        db_table = "issue_assignees"


class Comment(Row):
    issue_id = models.UUIDField()
    description_id = models.UUIDField(null=True)

    class Meta:
        db_table = "issue_comments"
