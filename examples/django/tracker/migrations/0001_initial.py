from django.db import migrations, models

from outbox_relay.django.operations import InstallSqlEdition, Track


class Migration(migrations.Migration):
    initial = True
    operations = [
        InstallSqlEdition(),    # does nothing in a database that has the extension
        migrations.CreateModel("Issue", [
            ("id", models.BigAutoField(auto_created=True, primary_key=True, serialize=False, verbose_name="ID")),
            ("name", models.TextField()),
            ("private_notes", models.TextField(default="")),
            ("draft", models.TextField(default="")),
            ("updated_at", models.DateTimeField(auto_now=True)),
        ]),
        Track("Issue", {
            "entity": "issue",
            "columns": ["id", "name", "draft", "updated_at"],   # other fields, also future ones, stay private
            "ignore": ["updated_at"],   # save() changes it even if nothing else changed
        }),
    ]
