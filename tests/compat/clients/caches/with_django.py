"""django-redis on a full store: `with_django.py URL ROUNDS`, for compat/cache_libraries.py."""

import sys

from django.conf import settings
from django.core.cache import cache

url, rounds = sys.argv[1], int(sys.argv[2])
settings.configure(
    CACHES={"default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": url}}
)


def page(number):
    return f"{number:08}" * (number % 1000 + 1)


hits = 0
for number in range(rounds):
    assert cache.set(f"page:{number}", page(number), timeout=3600 if number % 2 else None)
    assert cache.add(f"session:{number}", {"user": number})
    cache.set_many({f"part:{number}:{part}": page(number) for part in range(3)})
    old = number // 2
    assert cache.get_or_set(f"page:{old}", page(old)) == page(old)
    parts = cache.get_many([f"part:{old}:{part}" for part in range(3)])
    assert all(found == page(old) for found in parts.values())
    cache.touch(f"session:{old}", 600)
    cache.delete(f"session:{number // 3}")
    hits += cache.get(f"page:{number}") == page(number)
cache.delete_pattern("session:*", itersize=1000)
assert not cache.keys("session:*")
print(hits)
