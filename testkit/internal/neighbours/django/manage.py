"""A shop in one file, with the production settings of Django's checklist."""
import os
import sys

import dj_database_url
import django
from django.conf import settings

settings.configure(
    SECRET_KEY="only-for-tests",
    ROOT_URLCONF=__name__,
    INSTALLED_APPS=["shop"],
    ALLOWED_HOSTS=os.environ["ALLOWED_HOSTS"].split(","),
    DATABASES={"default": dj_database_url.config(default="sqlite:////www/uploads/shop.sqlite3")},
    MIDDLEWARE=["django.middleware.security.SecurityMiddleware", "django.middleware.common.CommonMiddleware"],
    SECURE_SSL_REDIRECT=True,
    SECURE_PROXY_SSL_HEADER=("HTTP_X_FORWARDED_PROTO", "https"),
    USE_TZ=False,
    TIME_ZONE=None,
)
django.setup()

from django.core.management import execute_from_command_line
from django.core.wsgi import get_wsgi_application
from django.db import models
from django.http import HttpResponse
from django.urls import path


class Purchase(models.Model):
    id = models.BigAutoField(primary_key=True)
    reference = models.TextField()

    class Meta:
        app_label = "shop"


def up(request):
    Purchase.objects.exists()
    return HttpResponse(os.environ["VERSION"] + "\n")


def order(request):
    reference = request.META["QUERY_STRING"]
    if os.access("/www/uploads", os.W_OK):
        with open("/www/uploads/" + reference, "w") as receipt:
            receipt.write(reference)
    purchase = Purchase.objects.create(reference=reference)
    return HttpResponse(f"stored {purchase.id}\n")


def orders(request):
    return HttpResponse("".join(f"{p.reference}\n" for p in Purchase.objects.all()))


urlpatterns = [path("up", up), path("cgi-bin/order", order), path("cgi-bin/orders", orders)]
application = get_wsgi_application()

if __name__ == "__main__":
    execute_from_command_line(sys.argv)
