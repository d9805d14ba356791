"""walrus: range queries and sorting of models, and eight threads that count under a lock."""

from concurrent.futures import ThreadPoolExecutor

import walrus

from common import CONSUMER_URL, NUMBERS, PRODUCER_URL, expect

databases = [walrus.Database.from_url(url) for url in (PRODUCER_URL, CONSUMER_URL)]


class Item(walrus.Model):
    __database__ = databases[0]
    price = walrus.IntegerField(index=True)


def count_once(database: walrus.Database) -> None:
    with database.lock("lock"):
        database["count"] = int(database.get("count") or 0) + 1


for number in NUMBERS:
    Item.create(price=number)
found = Item.query((Item.price >= 5) & (Item.price < 9), order_by=Item.price.desc())
expect([item.price for item in found], [8, 7, 6, 5])

with ThreadPoolExecutor(8) as pool:
    list(pool.map(count_once, databases * 50))
expect(databases[0]["count"], b"100")
