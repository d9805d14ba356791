<?php
// The cache, tags, locks, limiter and queue of Laravel, with phpredis. Takes a port.

require __DIR__ . '/expect.php';
require 'Illuminate/Cache/autoload.php';
require 'Illuminate/Queue/autoload.php';
require 'Illuminate/Redis/autoload.php';

use Illuminate\Cache;

[$port, $name] = [(int) $argv[1], uniqid()];

$redis = new Redis();
$redis->connect('127.0.0.1', $port);
$redis->select(1);
$server = ['host' => '127.0.0.1', 'port' => $port, 'database' => 0];
$manager = new Illuminate\Redis\RedisManager(null, 'phpredis', ['default' => $server]);
$cache = new Cache\Repository(new Cache\RedisStore($manager, $name));
expect('add', [true, false, 'a'], [$cache->add('k', 'a', 600), $cache->add('k', 'b', 600), $cache->get('k')]);
expect('database 1', [0], [$redis->exists("$name:k")]);

$tagged = fn (string $tag) => (new Cache\Repository(new Cache\RedisStore($manager, $name)))->tags([$tag]);
expect('tags', [true, true], [$tagged('a')->put('t', 'a', 600), $tagged('b')->forever('t', 'b')]);
$stored = "$name:" . $tagged('a')->taggedItemKey('t');
expect('flush', [1, true, 0], [$manager->exists($stored), $tagged('a')->flush(), $manager->exists($stored)]);
expect('other tag', [null, 'b'], [$tagged('a')->get('t'), $tagged('b')->get('t')]);

// From 12.30 on, Laravel flushes a tag by a script on all its entries; Debian's Laravel is older.
[$items, $tag] = [array_map(fn (int $at) => "$name:item:$at", range(1, 3)), "$name:tag"];
foreach ($items as $item) {
    expect('entry', [true, 1], [$manager->set($item, 'old', 'EX', 600), $manager->zadd($tag, 0, $item)]);
}
$flush = "for n = 1, #KEYS do redis.call('DEL', KEYS[n]) redis.call('ZREM', ARGV[1], KEYS[n]) end return #KEYS";
expect('flush by script', [3, 0], [$manager->eval($flush, 3, ...[...$items, $tag]), $manager->exists($tag, ...$items)]);

[$one, $other] = [$cache->lock('lock', 600), $cache->lock('lock', 600)];
expect('lock', [true, false, false], [$one->get(), $other->get(), $other->release()]);
expect('release', [true, true], [$one->release(), $other->get()]);

$limiter = new Cache\RateLimiter($cache);
$login = fn () => $limiter->attempt('login', 3, fn () => true, 600);
expect('limiter', [true, true, true, false, false], array_map($login, range(1, 5)));

// One script takes all jobs that are due, 40 MB of them, and then pushes them.
$queue = new Illuminate\Queue\RedisQueue($manager, $name);
$queue->setContainer(new Illuminate\Container\Container());
array_map(fn (int $at) => $queue->later(0, 'Job', [$at, str_repeat('x', 100_000)]), range(1, 400));
$queue->pop()->delete();
expect('queue', [399, 399], [$queue->size(), $queue->clear($name)]);
