<?php
// The cache, locks and limiter of Laravel, with phpredis. Takes a port.
// phpredis answers an error with false, so every result is looked at.

require 'Illuminate/Cache/autoload.php';
require 'Illuminate/Redis/autoload.php';

use Illuminate\Cache;

function expect(string $what, array $wanted, array $got): void
{
    if ($wanted !== $got) {
        throw new Exception("$what: " . json_encode($got));
    }
}

[$port, $name] = [(int) $argv[1], uniqid()];

$redis = new Redis();
$redis->connect('127.0.0.1', $port);
$server = ['host' => '127.0.0.1', 'port' => $port, 'database' => 1];
$manager = new Illuminate\Redis\RedisManager(null, 'phpredis', ['default' => $server]);
$cache = new Cache\Repository(new Cache\RedisStore($manager, $name));
expect('add', [true, false, 'a'], [$cache->add('k', 'a', 600), $cache->add('k', 'b', 600), $cache->get('k')]);
expect('database 0', [0], [$redis->exists("$name:k")]);

[$one, $other] = [$cache->lock('lock', 600), $cache->lock('lock', 600)];
expect('lock', [true, false, false], [$one->get(), $other->get(), $other->release()]);
expect('release', [true, true], [$one->release(), $other->get()]);

$limiter = new Cache\RateLimiter($cache);
$login = fn () => $limiter->attempt('login', 3, fn () => true, 600);
expect('limiter', [true, true, true, false, false], array_map($login, range(1, 5)));
