// ioredis or node-redis, as the argument says, writes and reads keys of every node.
"use strict";

const assert = require("node:assert");
const { readFileSync } = require("node:fs");

const { MODE, PORT, CERT, KEY } = process.env;
const url = `rediss://localhost:${PORT}`;
const [ca, cert, key] = ["ca.crt", CERT, KEY].map((file) => file && readFileSync(file));
const tls = { ca, cert, key };

const libraries = {
  "ioredis": async () => {
    const { Redis, Cluster } = require("ioredis");
    const client =
      MODE === "cluster" ? new Cluster([url], { redisOptions: { tls } }) : new Redis(url, { tls });
    return client.on("error", assert.ifError);
  },
  "node-redis": () => {
    const { createClient, createCluster } = require("redis");
    const socket = { tls: true, ...tls };
    const client = MODE === "cluster"
      ? createCluster({ rootNodes: [{ url }], defaults: { socket } })
      : createClient({ url, socket });
    return client.on("error", assert.ifError).connect();
  },
};

libraries[process.argv[2]]().then(async (client) => {
  for (let number = 0; number < 30; number++) {
    const value = `${Math.random()}`.repeat(150 * number);
    await client.set(`key-${number}`, value);
    assert.strictEqual(await client.get(`key-${number}`), value);
  }
  process.exit();
});
