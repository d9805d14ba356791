"""The examples of following-redis.md."""

import signal

from tests.harness.waiting import PATIENCE
from tests.suites.guide.reader import examples


def test_the_recipe_moves_a_live_redis(reader):
    recipe, restore, verify = examples("operations/migration.md#following-a-live-redis")
    prepare, follow = recipe.splitlines()
    reader.starts("redis-server --repl-diskless-sync no", ready="redis-cli SET before 1")
    reader.starts("piccolo serve --create")
    reader.types(prepare)
    follower = reader.starts(f"{follow} >log 2>&1", ready="grep 'in sync' log")
    reader.types("redis-cli SET after 2 EXAT 4102444800")
    follower.send_signal(signal.SIGINT)
    assert follower.wait(PATIENCE) == 0
    [shown] = examples("operations/migration.md#following-a-live-redis", ["text"])
    assert set(shown.splitlines()) <= set(reader.types("cat log").splitlines())
    assert reader.types("redis-cli -p 7379 EXPIRETIME after") == "4102444800"
    reader.types(restore)
    assert reader.types(verify) == "compared 2 keys: 0 differences"
