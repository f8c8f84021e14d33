from django.db import migrations


class Migration(migrations.Migration):
    """The rule follows both changes."""

    dependencies = [("tracker", "0001_initial")]
    operations = [
        migrations.RenameField("Issue", "name", "title"),
        migrations.RemoveField("Issue", "draft"),
    ]
