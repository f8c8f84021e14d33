import time
import uuid

from django.urls import path
from django.utils.timezone import now
from rest_framework.decorators import api_view
from rest_framework.response import Response

from plane import tasks
from plane.models import Assignee, Comment, Issue


def save_assignees(issue, assignees):
    """Replaces the whole list in bulk. The new rows name the issue's author, and the old ones no editor."""
    Assignee.objects.filter(issue_id=issue.pk, deleted_at=None).update(deleted_at=now())
    Assignee.objects.bulk_create(Assignee(issue_id=issue.pk, assignee_id=each, created_by_id=issue.created_by_id)
                                 for each in assignees)


def create(request):
    issue = Issue.objects.create(name=request.data["name"], created_by_id=request.user.pk)
    save_assignees(issue, request.data["assignees"])
    Issue.objects.filter(pk=issue.pk).update(created_at=now())
    return issue


def assign(request):
    issue = Issue.objects.get(pk=request.data["issue"])
    save_assignees(issue, request.data["assignees"])
    return issue


def comment(request):
    row = Comment.objects.create(issue_id=request.data["issue"], created_by_id=request.user.pk)
    Comment.objects.filter(pk=row.pk).update(description_id=uuid.uuid4())
    return Issue.objects.get(pk=row.issue_id)


def delete(request):
    Issue.objects.filter(pk=request.data["issue"]).update(deleted_at=now())
    tasks.delete_comments.delay(request.data["issue"])
    return Issue.objects.get(pk=request.data["issue"])


@api_view(["POST"])
def act(request, action):
    issue = {"create": create, "assign": assign, "comment": comment, "delete": delete}[action](request)
    tasks.touch.delay(str(issue.pk))
    time.sleep(0.2)     # a task that was queued before the commit would run now
    return Response(str(issue.pk))


urlpatterns = [path("<action>", act)]
