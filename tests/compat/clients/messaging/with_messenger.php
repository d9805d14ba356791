<?php
// Symfony Messenger: each message is received once and in order, a delayed one last.

require __DIR__ . '/../applications/expect.php';
require 'Symfony/Component/Messenger/autoload.php';
require 'Symfony/Component/Messenger/Bridge/Redis/autoload.php';

use Symfony\Component\Messenger\Bridge\Redis\Transport\{Connection, RedisTransport};
use Symfony\Component\Messenger\Envelope;
use Symfony\Component\Messenger\Stamp\DelayStamp;

function transport(string $url): RedisTransport
{
    // The path of Messenger's DSN names the stream, not the database.
    ['host' => $host, 'port' => $port, 'path' => $path] = parse_url($url);
    $options = ['dbindex' => (int) substr($path, 1), 'delete_after_ack' => true];
    return new RedisTransport(Connection::fromDsn("redis://$host:$port/messages", $options));
}

[$producer, $consumer] = [transport(getenv('PRODUCER_URL')), transport(getenv('CONSUMER_URL'))];
expect('an empty stream', [], [...$consumer->get()]);
[$numbers, $received] = [range(0, 19), []];
foreach ($numbers as $number) {
    $stamps = $number === 19 ? [new DelayStamp(50)] : [];
    $producer->send(new Envelope((object) ['number' => $number], $stamps));
}
while (count($received) < count($numbers)) {
    foreach ($consumer->get() as $envelope) {
        $received[] = $envelope->getMessage()->number;
        $consumer->ack($envelope);
    }
}
expect('received', $numbers, $received);
expect('left over', [], [...$consumer->get()]);
