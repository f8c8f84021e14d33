"""Each list view inserts a row, and then gives it the author and date that the request names."""

from django.db import connection
from rest_framework import serializers
from rest_framework.response import Response
from rest_framework.views import APIView

from plane import tasks
from plane.api.serializers.base import BaseSerializer
from plane.db.models import Comment, Issue, IssueAssignee, Link


def insert(model, request, **values):
    row = model.objects.create(created_by_id=request.user.pk, **values)
    tasks.find.delay(model.__name__, str(row.pk))
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_sleep(0.1)")      # time for a task that was queued too early to miss its row
    model.objects.filter(pk=row.pk).update(created_by_id=request.data["created_by"], created_at=request.data["created_at"])
    return Response(str(row.pk))


class IssueListCreateAPIEndpoint(APIView):
    def post(self, request):
        return insert(Issue, request, name="imported")


class AssigneeSerializer(BaseSerializer):
    issue_id = serializers.UUIDField()
    assignee_id = serializers.UUIDField()

    def create(self, validated_data):
        return IssueAssignee.objects.create(**validated_data)


class AssignAPIEndpoint(APIView):
    def post(self, request):
        serializer = AssigneeSerializer(data=request.data)
        serializer.is_valid(raise_exception=True)
        return Response(str(serializer.save().pk))


class IssueCommentListCreateAPIEndpoint(APIView):
    def post(self, request):
        return insert(Comment, request, issue_id=request.data["issue"])


class IssueLinkListCreateAPIEndpoint(APIView):
    def post(self, request):
        return insert(Link, request, issue_id=request.data["issue"], url="https://example.com")
