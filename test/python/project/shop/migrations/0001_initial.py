from django.db import migrations, models

from outbox_relay.django.operations import Track


class Migration(migrations.Migration):
    initial = True
    operations = [
        migrations.CreateModel("Item", [
            ("id", models.BigAutoField(primary_key=True)),
            ("name", models.TextField(unique=True)),
            ("checked", models.BooleanField(null=True)),
            ("parent", models.ForeignKey("self", models.CASCADE, null=True)),
        ]),
        migrations.CreateModel("Cart", [("id", models.BigAutoField(primary_key=True)), ("total", models.IntegerField())]),
        Track("Item", {"entity": "item"}),
        Track("Cart", {"entity": "cart", "coalesce": True, "enrich": {"setting": "current_setting('outbox.initiator_id', true)"}}),
    ]
