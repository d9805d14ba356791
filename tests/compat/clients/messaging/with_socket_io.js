// socket.io's Redis adapter: a server lists the clients of another, and emits to them in order.

const assert = require("node:assert/strict");
const { on, once } = require("node:events");
const { createServer } = require("node:http");
const { createAdapter } = require("@socket.io/redis-adapter");
const Redis = require("ioredis");
const { Server } = require("socket.io");
const { io } = require("socket.io-client");
const { PRODUCER_URL, CONSUMER_URL, NUMBERS, run } = require("./common");

const ROOMS = ["a", "b", "c"];

/** @param {string} url */
async function serve(url) {
  const [http, subscriber] = [createServer(), new Redis(url)];
  const server = new Server(http, { adapter: createAdapter(new Redis(url), subscriber) });
  server.on("connection", (socket) => socket.join(ROOMS));
  await once(http.listen(0, "127.0.0.1"), "listening");
  // The reply follows the confirmations of the adapter's subscriptions.
  await subscriber.ping();
  return { server, port: http.address().port };
}

run(async () => {
  const [{ server }, { port }] = [await serve(PRODUCER_URL), await serve(CONSUMER_URL)];
  const client = io(`http://127.0.0.1:${port}`, { transports: ["websocket"] });
  await once(client, "connect");
  const ids = (await server.fetchSockets()).map((socket) => socket.id);
  assert.deepEqual(ids, [client.id]);
  const received = on(client, "number");
  // Each room has its own channel.
  for (const number of NUMBERS) server.to(ROOMS[number % ROOMS.length]).emit("number", number);
  for (const number of NUMBERS) assert.deepEqual((await received.next()).value, [number]);
});
