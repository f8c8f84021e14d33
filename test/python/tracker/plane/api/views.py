"""Each view inserts a row, and then gives it the author and date that the request names."""

from django.db import connection
from rest_framework.response import Response
from rest_framework.views import APIView

from plane import tasks
from plane.db.models import Comment, Issue, Link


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


class IssueCommentListCreateAPIEndpoint(APIView):
    def post(self, request):
        return insert(Comment, request, issue_id=request.data["issue"])


class IssueLinkListCreateAPIEndpoint(APIView):
    def post(self, request):
        return insert(Link, request, issue_id=request.data["issue"], url="https://example.com")
