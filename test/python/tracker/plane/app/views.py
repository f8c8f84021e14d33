import uuid

from django.db import transaction
from django.utils.timezone import now
from rest_framework.decorators import api_view
from rest_framework.response import Response
from rest_framework.views import APIView

from plane import tasks
from plane.app.serializers import IssueSerializer
from plane.db.models import Comment, Issue


def create(request):
    serializer = IssueSerializer(data=request.data)
    serializer.is_valid(raise_exception=True)
    issue = serializer.save(author=request.user.pk)
    Issue.objects.filter(pk=issue.pk).update(created_at=now())
    return issue


def assign(request):
    serializer = IssueSerializer(Issue.objects.get(pk=request.data["issue"]), request.data, partial=True)
    serializer.is_valid(raise_exception=True)
    return serializer.save()


@transaction.atomic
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
    tasks.model_activity.delay(issue.name)
    tasks.touch.delay(str(issue.pk))
    return Response(str(issue.pk))


class WebhookLogsEndpoint(APIView):
    def get(self, request, slug, webhook_id):
        return Response([], status=200 if request.user.pk else 403)
