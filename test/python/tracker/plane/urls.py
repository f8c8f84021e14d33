from django.urls import path

from plane.api import views as v1
from plane.app.views import WebhookLogsEndpoint, act

urlpatterns = [path("v1/issues", v1.IssueListCreateAPIEndpoint.as_view()),
               path("v1/assign", v1.AssignAPIEndpoint.as_view()),
               path("v1/comments", v1.IssueCommentListCreateAPIEndpoint.as_view()),
               path("v1/links", v1.IssueLinkListCreateAPIEndpoint.as_view()),
               path("<slug>/webhook-logs/<webhook_id>", WebhookLogsEndpoint.as_view()),
               path("<action>", act)]
