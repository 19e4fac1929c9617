from django.db import migrations, models


class Migration(migrations.Migration):
    operations = [
        migrations.CreateModel("Purchase", [
            ("id", models.BigAutoField(primary_key=True)),
            ("reference", models.TextField()),
        ]),
    ]
