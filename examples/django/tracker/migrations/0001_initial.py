import json

from django.db import migrations, models

RULE = {
    "entity": "issue",
    "columns": ["id", "name", "draft", "updated_at"],   # other fields, also future ones, stay private
    "ignore": ["updated_at"],   # save() changes it even if nothing else changed
    "initiator_id_setting": "tracker.user_id",
}


class Migration(migrations.Migration):
    initial = True
    operations = [
        migrations.CreateModel("Issue", [
            ("id", models.BigAutoField(auto_created=True, primary_key=True, serialize=False, verbose_name="ID")),
            ("name", models.TextField()),
            ("private_notes", models.TextField(default="")),
            ("draft", models.TextField(default="")),
            ("updated_at", models.DateTimeField(auto_now=True)),
        ]),
        migrations.RunSQL([("SELECT outbox.track('tracker_issue', %s)", [json.dumps(RULE)])],
                          reverse_sql="SELECT outbox.untrack('tracker_issue', if_exists => true)"),
    ]
