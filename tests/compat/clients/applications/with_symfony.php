<?php
// Symfony Lock with phpredis. Takes a port.

require __DIR__ . '/expect.php';
require 'Symfony/Component/Lock/autoload.php';

use Symfony\Component\Lock;

$redis = new Redis();
$redis->connect('127.0.0.1', (int) $argv[1]);
[$factory, $name] = [new Lock\LockFactory(new Lock\Store\RedisStore($redis)), uniqid()];
[$one, $other] = [$factory->createLock($name), $factory->createLock($name)];
expect('one writer', [true, false, false], [$one->acquire(), $other->acquire(), $other->acquireRead()]);
$one->refresh(6000);
expect('refresh', [true, true], [$one->isAcquired(), $redis->ttl($name) > 600]);
$one->release();
expect('release', [false, 0], [$one->isAcquired(), $redis->exists($name)]);
expect('two readers', [true, true, false], [$one->acquireRead(), $other->acquireRead(), $other->acquire()]);
$one->release();
expect('the last reader writes', [true, false], [$other->acquire(), $one->acquireRead()]);
