// HTTP/2 with Node's client and with Chromium. test_tls.py runs one case against each gateway.
/* global EventSource -- in a function that runs in the page */
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import http2 from "node:http2";
import { buffer, text } from "node:stream/consumers";
import { setTimeout } from "node:timers/promises";
import tls from "node:tls";

const [name, url, pem, pid] = process.env.ARGUMENTS.split(" ");
const ca = readFileSync(pem);
const session = http2.connect(url, { ca, maxSessionMemory: 100 });
const long = randomBytes(1 << 19);

const open = (method, path, headers) =>
  session.request({ ":method": method, ":path": path, ...headers });

async function answer(stream) {
  const [headers] = await once(stream, "response");
  return { status: headers[":status"], headers, body: await buffer(stream) };
}

const get = (path, headers) => answer(open("GET", path, headers));
const put = (path, body) => answer(open("PUT", path, { "content-length": body.length }).end(body));

async function until(condition) {
  while (!(await condition())) await setTimeout(20);
}

// The request for the metrics is in flight too.
const untilInFlight = (count) =>
  until(async () => (await get("/metrics")).body.includes(`inflight_requests ${count + 1}\n`));

function partialUpload() {
  const stream = open("PUT", "/v1/kv/partial");
  stream.write("part");
  return stream;
}

const cases = {
  async semantics() {
    assert.equal((await put("/v1/kv/k", long)).status, 201);
    assert.deepEqual((await get("/v1/kv/k")).body, long);
    assert.deepEqual((await get("/v1/kv/k", { range: "bytes=1-2" })).body, long.subarray(1, 3));
    for (const path of ["/v1/kv/k", "/v1/kv/missing", "/docs", "/v1/bulk"]) {
      const [head, whole] = [await answer(open("HEAD", path)), await get(path)];
      assert.deepEqual([head.status, head.body.length], [whole.status, 0]);
      assert.equal(head.headers["content-length"], whole.headers["content-length"]);
    }
    assert.equal((await get("/v1/kv/k", { ":authority": "rebound.example" })).status, 403);
    assert.equal((await get("/v1/kv/k", { ":authority": "localhost", host: "other" })).status, 400);
    assert.equal((await get("/livez", { x: Array(101).fill("y") })).status, 431);
    assert.equal((await get("/livez", { cookie: Array(120).fill("a=b") })).status, 200);
  },

  async uploadsThatWaitForAPermit() {
    const uploads = Array.from({ length: 20 }, (_, n) => put(`/v1/kv/${n}`, long));
    for (const { status } of await Promise.all(uploads)) assert.equal(status, 201);
  },

  // Raw frames, because Node ends a stream before it resets it with NO_ERROR.
  async abortedUpload() {
    const port = new URL(url).port;
    const socket = tls.connect({ host: "localhost", port, ca, ALPNProtocols: ["h2"] }).resume();
    const [DATA, HEADERS, RESET, SETTINGS, END_HEADERS] = [0, 1, 3, 4, 4];
    const send = (type, flags, id, bytes) =>
      socket.write(Buffer.from([0, 0, bytes.length, type, flags, 0, 0, 0, id, ...bytes]));
    const literal = (string) => [string.length, ...Buffer.from(string)];
    const head = { method: "PUT", scheme: "https", authority: "localhost", path: "/v1/kv/k" };
    const fields = Object.entries(head).map(([k, v]) => [0, ...literal(`:${k}`), ...literal(v)]);
    socket.write("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
    send(SETTINGS, 0, 0, []);
    for (const code of [http2.constants.NGHTTP2_NO_ERROR, http2.constants.NGHTTP2_CANCEL]) {
      const id = 2 * code + 1;
      send(HEADERS, END_HEADERS, id, fields.flat());
      send(DATA, 0, id, Buffer.from("part"));
      await untilInFlight(1);
      send(RESET, 0, id, [0, 0, 0, code]);
      await untilInFlight(0);
      assert.equal((await get("/v1/kv/k")).status, 404);
    }
    socket.destroy();
  },

  // A streamed and two buffered responses hold all permits until their streams are reset.
  async stalledStreams() {
    await until(async () => (await put("/v1/kv/k", long)).status < 300);
    const upload = once(partialUpload(), "response");
    const stalled = ["*/*", "application/json", "application/json"].map((accept) =>
      open("GET", "/v1/kv/k", { accept }).on("error", () => {}),
    );
    const areReset = () => stalled.every((stream) => stream.rstCode);
    await until(async () => (await get("/livez")).status === 200 && areReset());
    assert.equal((await upload)[0][":status"], 408);
    const again = stalled.map(() => open("GET", "/v1/kv/k").on("error", () => {}));
    const heads = await Promise.all(again.map((stream) => once(stream, "response")));
    for (const [head] of heads) assert.equal(head[":status"], 200);
  },

  async streamLimit() {
    const uploads = Array.from({ length: 4 }, partialUpload);
    const refused = await get("/livez");
    assert.deepEqual([refused.status, refused.body.length], [503, 0]);
    const other = http2.connect(url, { ca });
    assert.equal((await answer(other.request({ ":path": "/livez" }))).status, 200);
    other.destroy();
    await Promise.all(uploads.map((upload) => answer(upload.end())));
    assert.equal((await get("/livez")).status, 200);
  },

  async idleConnection() {
    const goaway = once(session, "goaway");
    await get("/livez");
    await until(() => session.closed || void session.ping(() => {}));
    assert.equal((await goaway)[0], http2.constants.NGHTTP2_NO_ERROR);
  },

  async shutdown() {
    await put("/v1/kv/k", long);
    const [upload, download] = [partialUpload(), open("GET", "/v1/kv/k")];
    const events = open("GET", "/v1/watch");
    await Promise.all([once(events, "response"), once(download, "response")]);
    process.kill(Number(pid), "SIGTERM");
    await once(session, "goaway");
    assert.match(await text(events), /stopping/);
    assert.equal((await answer(upload.end())).status, 201);
    assert.deepEqual(await buffer(download), long);
  },

  async browser() {
    const { chromium } = await import("playwright-core");
    const executablePath = process.env.PICCOLO_CHROMIUM ?? "/usr/bin/chromium";
    const browser = await chromium.launch({ executablePath, args: ["--disable-gpu"] });
    const page = await browser.newPage({ ignoreHTTPSErrors: true });
    await page.goto(`${url}/livez`, { timeout: 0 });
    const values = await page.evaluate(async () => {
      const sources = Array.from({ length: 20 }, () => new EventSource("/v1/watch"));
      const all = (event) =>
        Promise.all(sources.map((one) => new Promise((got) => one.addEventListener(event, got))));
      await all("ready");
      const puts = all("put");
      await fetch("/v1/kv/k", { method: "PUT", body: "v" });
      return (await puts).map(({ data }) => JSON.parse(data).value);
    });
    assert.deepEqual(values, Array(20).fill("v"));
    await browser.close();
  },
};

await cases[name]();
session.destroy();
