from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True
    operations = (
        migrations.CreateModel(
            "Order",
            [
                (
                    "id",
                    models.BigAutoField(
                        "ID", auto_created=True, primary_key=True, serialize=False
                    ),
                ),
                ("customer", models.TextField()),
                ("prices", models.JSONField()),
            ],
        ),
    )
