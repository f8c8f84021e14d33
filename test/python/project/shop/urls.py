import time

from django.http import HttpResponse
from django.urls import path
from rest_framework.decorators import api_view

from shop.models import Item
from shop.tasks import check, result_file


def queue(request, name):
    """Outlasts its task, so that a request-wide transaction would hide the row every time."""
    item = Item.objects.create(name=name)
    check.delay(item.pk)
    give_up_at = time.monotonic() + 30      # or a dead worker would keep the server from stopping
    while not result_file(item.pk).exists() and time.monotonic() < give_up_at:
        time.sleep(0.01)
    return HttpResponse()


urlpatterns = [path("queue/<name>", queue), path("api/queue/<name>", api_view(["POST"])(queue))]
