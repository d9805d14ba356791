// /docs, CORS and EventSource in Chromium. Run by test_access.py; `open` allows the pages of `closed`.
/* global document, EventSource, flags, innerWidth -- in functions that run in the page */
import assert from "node:assert/strict";
import { chromium } from "playwright-core";

const [closed, open, token, folder] = process.env.ARGUMENTS.split(" ");
const executablePath = process.env.PICCOLO_CHROMIUM ?? "/usr/bin/chromium";
const browser = await chromium.launch({ executablePath, args: ["--disable-gpu"] });
const page = await browser.newPage();
page.setDefaultTimeout(100_000);
const origins = new Set();
page.on("request", (request) => origins.add(new URL(request.url()).origin));

async function send(operation, hasText, body) {
  await page.click(`#${operation} summary`);
  if (body) await page.fill(`#${operation} textarea`, body);
  await page.click(`#${operation} button`);
  await page.locator(`#${operation} pre`, { hasText }).waitFor();
}

await page.goto(`${closed}/docs`);
await page.fill("#token", token);
await send("putValue", "201 Created", "<b>text</b>");
await send("batch", '"value":"<b>text</b>"');
assert.deepEqual([...origins], [closed]);
await page.screenshot({ path: `${folder}/docs.png`, fullPage: true });
await page.setViewportSize({ width: 320, height: 640 });
assert(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));

async function tagOfPut(from, to) {
  await page.goto(`${from}/livez`);
  const how = { method: "PUT", body: "v", headers: { Authorization: `Bearer ${token}` } };
  const put = async ([url, how]) => (await fetch(url, how)).headers.get("ETag");
  return page.evaluate(put, [`${to}/v1/kv/k`, how]);
}

assert.match(await tagOfPut(closed, open), /^"\w{16}"$/);

// The key is written while the event stream is closed, so the browser has to reconnect to get it.
const heard = ([open, token]) =>
  new Promise((resolve) => {
    const events = new EventSource(`${open}/v1/watch?prefix=late&for=1ms&token=reader`);
    const how = { method: "PUT", body: "news", headers: { Authorization: `Bearer ${token}` } };
    events.addEventListener("error", () => fetch(`${open}/v1/kv/late`, how), { once: true });
    events.addEventListener("put", ({ data }) => resolve(JSON.parse(data).value));
  });
assert.equal(await page.evaluate(heard, [open, token]), "news");

// The guide's example keeps a local copy of the keys.
const headers = { Authorization: `Bearer ${token}` };
const command = (...words) => fetch(open, { method: "POST", headers, body: JSON.stringify(words) });
await command("SET", "flags/old", "1");
await page.addScriptTag({ content: process.env.EXAMPLE.replace(/<\/?script>/g, "") });
await page.waitForFunction(() => flags.get("flags/old") === "1");
await command("DEL", "flags/old");
await command("SET", "flags/new", "2");
await page.waitForFunction(() => String([...flags]) === "flags/new,2");

await assert.rejects(tagOfPut(open, closed), /Failed to fetch/);
await browser.close();
