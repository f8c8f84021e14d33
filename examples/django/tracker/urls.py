from django.http import HttpRequest, JsonResponse
from django.urls import path

from tracker.models import Issue


def create_issue(request: HttpRequest) -> JsonResponse:
    return JsonResponse({"id": Issue.objects.create(title=request.POST["title"]).pk}, status=201)


urlpatterns = [path("issues/", create_issue)]
