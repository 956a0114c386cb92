"""A Django project that writes invoices in the background.

FELIX_CORE=python pip install '/path/to/felixresp[django]'
felixresp &
python manage.py migrate
python manage.py felixresp_worker &
python manage.py runserver &
curl localhost:8000/invoices -d '{"customer": "ann", "prices": ["19.99", "0.01"]}'
curl localhost:8000/invoices/ID
"""

import os

from django.core.management import execute_from_command_line

if __name__ == "__main__":
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")
    execute_from_command_line()
