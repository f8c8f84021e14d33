from django.db import migrations


class Migration(migrations.Migration):
    """The rule follows both changes, so the notes stay excluded."""

    dependencies = [("tracker", "0001_initial")]
    operations = [
        migrations.RenameField("Issue", "notes", "private_notes"),
        migrations.RemoveField("Issue", "draft"),
    ]
