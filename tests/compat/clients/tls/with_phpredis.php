<?php
// phpredis writes and reads keys of every node.

$tls = ["cafile" => "ca.crt", "local_cert" => getenv("CERT"), "local_pk" => getenv("KEY")];
$tls = array_filter($tls);
$port = (int) getenv("PORT");
if (getenv("MODE") === "cluster") {
    $client = new RedisCluster(null, ["localhost:$port"], 60, 60, false, null, $tls);
} else {
    $client = new Redis();
    $client->connect("tls://localhost", $port, 60, null, 0, 60, ["stream" => $tls]);
}
for ($number = 1; $number <= 30; $number++) {
    $value = random_bytes(3000 * $number);
    $client->set("key-$number", $value);
    $client->get("key-$number") === $value or exit(1);
}
