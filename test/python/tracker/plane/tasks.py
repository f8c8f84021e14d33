import json

from celery import shared_task
from django.apps import apps
from django.utils.timezone import now

from plane.db.models import Comment, Issue

SAVED_BY_TASK = {"created_by_id": None, "updated_by_id": None}     # outside a request, saving a row clears both


@shared_task
def touch(issue_id):
    print(f"touched {Issue.objects.filter(pk=issue_id).update(updated_at=now())}")
    Comment.objects.filter(issue_id=issue_id).update(**SAVED_BY_TASK)


@shared_task
def delete_comments(issue_id):
    Comment.objects.filter(issue_id=issue_id).update(deleted_at=now(), **SAVED_BY_TASK)


@shared_task
def find(model, row_id):
    print(f"found {apps.get_model('db', model).objects.filter(pk=row_id).count()}")


@shared_task
def nightly():
    Issue.objects.update(archived_at=now())
    Issue.objects.all().delete()


@shared_task(name="plane.bgtasks.webhook_task.model_activity")
def model_activity(name):
    print(f"the old sender sent {name}")


@shared_task(name="tasks.execute_automation_task")
def execute_automation_task(event):
    """Each of its edits would trigger it again."""
    if event["event_type"] in ("workitem.created", "workitem.updated") and event["payload"]["data"]["name"].startswith("auto"):
        Issue.objects.filter(pk=event["entity_id"]).update(name=event["payload"]["data"]["name"] + "!")
        exclaim.delay(event["entity_id"])


@shared_task
def exclaim(issue_id):
    issue = Issue.objects.get(pk=issue_id)
    issue.name += "!"
    issue.save()


@shared_task(name="plane.bgtasks.webhook_task.send_webhook_deactivation_email")
def send_email(webhook_id, receiver_id, current_site, reason):
    print("email " + json.dumps([webhook_id, receiver_id, current_site, reason]))
