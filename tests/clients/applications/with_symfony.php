<?php
// Symfony Lock with phpredis. Takes a port.

require 'Symfony/Component/Lock/autoload.php';

use Symfony\Component\Lock;

$redis = new Redis();
$redis->connect('127.0.0.1', (int) $argv[1]);
[$factory, $name] = [new Lock\LockFactory(new Lock\Store\RedisStore($redis)), uniqid()];
[$one, $other] = [$factory->createLock($name), $factory->createLock($name)];
$seen = [$one->acquire(), $other->acquire()];
$one->refresh();
$one->release();
exit([...$seen, $one->isAcquired(), $other->acquire()] === [true, false, false, true] ? 0 : 1);
