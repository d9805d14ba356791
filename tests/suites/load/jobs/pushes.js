// For sentinel_proxy.py: pushes each number that it reads, and prints "ok" or the error.
// Arguments: the library, which is also the list's key, the Sentinel's port, and the password.

const { createInterface } = require("node:readline");
const Redis = require("ioredis");
const { createSentinel } = require("redis");

const [library, port, password] = process.argv.slice(2);
const sentinels = [{ host: "127.0.0.1", port: Number(port) }];
const name = "mymaster";

async function connect() {
  if (library === "ioredis") {
    const options = { password, sentinelPassword: password, sentinelCommandTimeout: 2000 };
    const client = new Redis({ name, sentinels, ...options }).on("error", console.error);
    return (number) => client.rpush(library, number);
  }
  const options = { nodeClientOptions: { password }, sentinelClientOptions: { password } };
  const client = createSentinel({ name, sentinelRootNodes: sentinels, ...options });
  await client.on("error", console.error).connect();
  return (number) => client.rPush(library, number);
}

connect().then(async (push) => {
  for await (const number of createInterface({ input: process.stdin })) {
    console.log(await push(number).then(() => "ok", String));
  }
});
