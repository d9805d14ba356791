"""django-cacheops: a query is cached until an object that it matches is saved."""

import django
from django.conf import settings
from django.core.management import call_command

from common import PRODUCER_URL, expect

settings.configure(
    INSTALLED_APPS=["django.contrib.contenttypes", "django.contrib.auth", "cacheops"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    CACHEOPS_REDIS=PRODUCER_URL,
    CACHEOPS={"auth.user": {"ops": "all", "timeout": 600}},
)
django.setup()
call_command("migrate", verbosity=0)

from cacheops import invalidate_model  # noqa: E402
from django.contrib.auth.models import User  # noqa: E402


def emails() -> list[str]:
    return [user.email for name in "ab" for user in User.objects.filter(username=name)]


first, _ = (User.objects.create(username=name, email="old") for name in "ab")
expect(emails(), ["old", "old"])
# cacheops does not notice update().
User.objects.update(email="updated")
expect(emails(), ["old", "old"])
first.email = "saved"
first.save()
expect(emails(), ["saved", "old"])
invalidate_model(User)
expect(emails(), ["saved", "updated"])
