<?php
// Symfony's cache with phpredis: invalidating a tag removes its items, and clear() the rest.

require __DIR__ . '/../applications/expect.php';
require 'Symfony/Component/Cache/autoload.php';

use Symfony\Component\Cache\Adapter\{RedisAdapter, RedisTagAwareAdapter};

$open = fn (string $url) => new RedisTagAwareAdapter(RedisAdapter::createConnection($url), 'app');
[$writer, $reader] = [$open(getenv('PRODUCER_URL')), $open(getenv('CONSUMER_URL'))];
$numbers = range(0, 199);
foreach ($numbers as $number) {
    $item = $writer->getItem("key$number")->set($number)->tag($number % 2 ? 'odd' : 'even');
    expect('save', [true], [$writer->save($item)]);
}
$cached = fn () => array_values(array_filter($numbers, fn (int $n) => $reader->hasItem("key$n")));
expect('saved', [$numbers, 7], [$cached(), $reader->getItem('key7')->get()]);
expect('invalidate', [true, range(0, 198, 2)], [$writer->invalidateTags(['odd']), $cached()]);
expect('clear', [true, []], [$writer->clear(), $cached()]);
