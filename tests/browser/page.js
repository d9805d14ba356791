// The page of the admin door, as an operator uses it: in Chromium, on a live cluster.
//
//   node page.js PICCOLO LOADGEN FOLDER PORT...    16 free ports; logs and pictures go to FOLDER
//
// The browser is $PICCOLO_CHROMIUM, or `chromium` on the PATH.

const assert = require("node:assert/strict");
const { execFileSync, spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const http = require("node:http");
const os = require("node:os");
const path = require("node:path");
const { chromium } = require("playwright-core");

const [piccolo, loadgen, folder, ...ports] = process.argv.slice(2);
const DOORS = ["client", "peer", "admin", "cluster-client"];
const TOKEN = "a-token-of-the-page-case";
const PATIENCE_MILLIS = 120_000;
const QUIET = ["gpu", "quic", "background-networking", "component-update", "sync"];

const port = (number, door) => ports[4 * (number - 1) + DOORS.indexOf(door)];
const address = (number, door) => `127.0.0.1:${port(number, door)}`;
const url = (number) => `http://${address(number, "admin")}/`;
const run = (program, ...words) => execFileSync(program, words, { encoding: "utf8" });
const redis = (...words) => run("redis-cli", "-p", port(1, "client"), ...words).trim();
const ask = (...words) =>
  JSON.parse(run(piccolo, ...words, "--admin", address(2, "admin"), "-o", "json"));

const children = {};
const data = fs.mkdtempSync(path.join(os.tmpdir(), "piccolo-"));
process.on("exit", () => {
  Object.values(children).forEach((child) => child.kill("SIGKILL"));
  fs.rmSync(data, { recursive: true, maxRetries: 5 });
});

function start(name, program, words) {
  const log = fs.openSync(`${folder}/${name}.log`, "w");
  children[name] = spawn(path.resolve(program), words, { cwd: folder, stdio: ["ignore", log, log] });
}

function startNode(number, ...flags) {
  const doors = DOORS.map((door) => `--${door}=${address(number, door)}`);
  const entry = number === 1 ? "--create" : `--join=${address(1, "peer")}`;
  // Empty slots move at once; a move with keys lasts long enough to be paused.
  const pace = ["--move-steps-per-second=0", "--move-bytes-per-second=1m"];
  const name = `node-${number}`;
  const own = [`--name=${name}`, `--data-dir=${data}/${number}`, "--shards=1", "--pin=off"];
  start(name, piccolo, ["serve", entry, ...own, ...doors, ...pace, ...flags]);
}

const sees = (page, selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
const press = (page, name) => page.getByRole("button", { name, exact: true }).press("Enter");

async function type(page, label, text) {
  await page.getByLabel(label).fill(text);
  await page.keyboard.press("Enter");
}

async function asksForTheTokenOnceInEachTab(page) {
  fs.writeFileSync(`${folder}/token`, TOKEN);
  startNode(1, "--admin-token=token");
  [2, 3].forEach((number) => startNode(number));
  run("curl", "-s", "--noproxy", "*", "--retry", "6", "--retry-connrefused", url(1));
  assert((await (await page.goto(url(1))).body()).length < 100_000);
  await type(page, "Admin token", "wrong \u20ac");
  await sees(page, "#refusal", "not the node's token");
  await type(page, "Admin token", TOKEN);
  await sees(page, "#origin", "as node-1 sees it");
  await page.reload();
  await sees(page, "#origin", "as node-1 sees it");
  const tab = await page.context().newPage();
  await tab.goto(url(1));
  await sees(tab, "#login", "Admin token");
  await tab.close();
}

async function showsThreeMembersAndTheirLoad(page) {
  await sees(page, "#members", /(alive\d\d\.\d%\d.*){3}/);
  await sees(page, "#verdict", /OK\s*All is well\.\s*$/);
  await sees(page, "#moves", "None under way");
  run(loadgen, "load", address(1, "client"), "--keys=20k", "--value-size=4000", "-c4", "-P16");
  for (const number of [1, 2]) {
    const load = ["--keys=20k", "--ratio=get=1", `--rate=${100 * number}`, "--duration=10m", "-c4"];
    start(`load-${number}`, loadgen, ["run", address(number, "client"), ...load]);
  }
  await sees(page, "#totals", /3 of 3Operations\/s[23]\d\dWorst p99\d.*Keys20,000/);
  redis("-n", "16", "mset", "a", "1", "b", "2");
  await sees(page, "#databases", /0 to 1520,000-all162[\d.]+\s\w*Bnode-/);
  await sees(page, "#disk", /wellLog[\d.]+\sMiB/);
}

async function findsKeysAndShowsThemAsText(page) {
  for (const key of ["<img src=x> & 100% +\u00e9#", "user:1000"]) {
    await type(page, "Where is this key?", key);
    const { slot, leader } = ask("locate", key);
    await sees(page, "#located", `Key${key}Slot${slot}Leader${leader}`);
  }
}

async function showsSlowCommandsWithoutTheirWords(page) {
  redis("config", "set", "slowlog-log-slower-than", "0");
  await sees(page, "#slowlog", "GET");
  redis("config", "set", "slowlog-log-slower-than", "10000");
  const commands = await page.locator("#slowlog code").allTextContents();
  commands.forEach((command) => assert.match(command, /^[a-z]*$/i));
}

async function noOtherSiteChangesAnything(page) {
  const site = http.createServer((_, answer) => answer.end("another site")).listen(0, "127.0.0.1");
  await once(site, "listening");
  const tab = await page.context().newPage();
  await tab.goto(`http://127.0.0.1:${site.address().port}/`);
  // At a node that asks for no token.
  const action = `${url(2)}v1/cluster/moves/pause`;
  await tab.setContent(`<form method=post action=${action}><button>Go</button></form>`);
  const [answer] = await Promise.all([tab.waitForResponse(action), press(tab, "Go")]);
  assert.equal(answer.status(), 403);
  await tab.close();
}

async function showsAFourthJoiningAndPausesItsMoves(page) {
  startNode(4);
  await sees(page, "#events", "node-4 is");
  await sees(page, "#members tr", /node-4.*[1-9]\.\d% \u2192 2\d\.\d%/);
  await sees(page, "#moves", /[1-9][\d,]* of [\d,]+ slots moved/);
  await press(page, "Pause moves");
  await press(page, "Cancel");
  assert.equal(ask("moves").paused, false);
  await press(page, "Pause moves");
  await press(page, "Pause");
  await sees(page, "#moves", "paused");
  await sees(page, "#events", "moves are paused");
  await sees(page, "#verdict", /OK\s*All is well\.node-4 is not ready/);
  await photograph(page, "light", "light", 1280);
}

async function keepsTheFocusWhileAKilledNodeTurnsDead(page) {
  await press(page, "node-2");
  children["node-3"].kill("SIGKILL");
  await sees(page, "#members tr", /node-3.*dead/);
  await sees(page, "#verdict", /DEGRADED\s*node-3 is dead/);
  await sees(page, ":focus[aria-pressed=true]", "node-2");
  await page.keyboard.press("Enter");
  await photograph(page, "dark", "dark", 1280);
  await photograph(page, "middle", "light", 700);
  await photograph(page, "narrow", "light", 320);
  await press(page, "Remove node-3");
  await press(page, "Remove");
  await sees(page, "#events", "node-3 has left");
}

async function saysWhenItsOwnNodeIsGone(page) {
  children["node-1"].kill("SIGKILL");
  await sees(page, "#verdict", /UNKNOWN\s*This node does not answer/);
}

async function photograph(page, name, colorScheme, width) {
  await page.emulateMedia({ colorScheme });
  await page.setViewportSize({ width, height: 800 });
  await page.evaluate(() => document.activeElement.blur());
  await page.screenshot({ path: `${folder}/page-${name}.png`, fullPage: true });
  const tooWide = (boxes) =>
    boxes.filter((box) => box.listWidth > box.clientWidth + 1).map((box) => box.innerText);
  assert.deepEqual(await page.locator("html, .card, .scroll, td").evaluateAll(tooWide), []);
}

const STEPS = [
  asksForTheTokenOnceInEachTab,
  showsThreeMembersAndTheirLoad,
  findsKeysAndShowsThemAsText,
  showsSlowCommandsWithoutTheirWords,
  noOtherSiteChangesAnything,
  showsAFourthJoiningAndPausesItsMoves,
  keepsTheFocusWhileAKilledNodeTurnsDead,
  saysWhenItsOwnNodeIsGone,
];

async function main() {
  const browser = await chromium.launch({
    executablePath: process.env.PICCOLO_CHROMIUM ?? run("sh", "-c", "command -v chromium").trim(),
    // As root it does not start with one.
    chromiumSandbox: process.getuid() !== 0,
    args: ["--no-first-run", ...QUIET.map((feature) => `--disable-${feature}`)],
  });
  const context = await browser.newContext();
  context.setDefaultTimeout(PATIENCE_MILLIS);
  const [page, faults] = [await context.newPage(), []];
  page.on("pageerror", (error) => faults.push(error));
  page.on("request", (sent) => sent.url().startsWith(url(1)) || faults.push(sent.url()));
  for (const step of STEPS) {
    await step(page).catch(async (error) => faults.push(error, await page.innerText("body")));
    assert.deepEqual(faults, []);
    console.log(`${process.uptime().toFixed(0)} s: ${step.name}`);
  }
  await browser.close();
}

main().then(() => process.exit(0));
