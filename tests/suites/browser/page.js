// The web page of the admin port, as an operator uses it: in Chromium, on a live cluster.
//
//   node page.js PICCOLO LOADGEN FOLDER TOKEN CLIENT,ADMIN...
//
// tests/system/page.rs passes the addresses of six nodes, and starts or kills a node when this
// script writes `start NAME` or `kill NAME` to standard error. Screenshots go to FOLDER.
// The browser is $PICCOLO_CHROMIUM, or `chromium` on the PATH.

const assert = require("node:assert/strict");
const { execFileSync, spawn } = require("node:child_process");
const { once } = require("node:events");
const http = require("node:http");
const { setTimeout: pause } = require("node:timers/promises");
const { isDeepStrictEqual } = require("node:util");
const { launchChromium } = require("./chromium.js");
const { SLOTS, readScreen, watchForContradictions } = require("./first_screen.js");

const [piccolo, loadgen, folder, TOKEN, ...addresses] = process.argv.slice(2);
const PATIENCE_MILLIS = 120_000;
const DESKTOP = { width: 1280, height: 800 };
const CLUSTER = "v1/cluster?overview=true";

const address = (number, listener) =>
  addresses[number - 1].split(",")[listener === "admin" ? 1 : 0];
const port = (number) => address(number, "client").split(":")[1];
const url = (number) => `http://${address(number, "admin")}/`;
const run = (program, ...words) => execFileSync(program, words, { encoding: "utf8" });
const redis = (...words) => run("redis-cli", "-p", port(1), ...words).trim();
const ask = (...words) =>
  JSON.parse(run(piccolo, ...words, "--admin", address(2, "admin"), "-o", "json"));

const startNode = (number) => console.error(`start node-${number}`);
const killNode = (number) => console.error(`kill node-${number}`);

function startProgram(program, ...words) {
  const child = spawn(program, words, { stdio: "ignore" });
  process.on("exit", () => child.kill("SIGKILL"));
}

async function until(what, condition) {
  const deadline = Date.now() + PATIENCE_MILLIS;
  while (!(await condition())) {
    assert(Date.now() < deadline, `timed out waiting until ${what}`);
    await pause(100);
  }
}

const sees = (page, selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
const press = (page, name) => page.getByRole("button", { name, exact: true }).press("Enter");

async function type(page, label, text) {
  await page.getByLabel(label).fill(text);
  await page.keyboard.press("Enter");
}

// Opens node 2's page in another tab, which gets each reply for the cluster after `change`.
async function withChangedReplies(page, change, check) {
  const tab = await page.context().newPage();
  await tab.route(url(2) + CLUSTER, async (route) => {
    const json = await (await route.fetch()).json();
    change(json);
    await route.fulfill({ json });
  });
  await tab.goto(url(2));
  await check(tab);
  await tab.unrouteAll({ behavior: "ignoreErrors" });
  await tab.close();
}

// What `piccolo status` says at node 1, in the terms of `readScreen`.
function readStatus() {
  const words = ["status", "--admin", address(1, "admin"), "--admin-token", `${folder}/token`];
  const { state, findings, nodes } = JSON.parse(run(piccolo, ...words, "-o", "json"));
  const text = run(piccolo, ...words);
  const member = ([, name, state]) => {
    const node = nodes.find((one) => one.name === name);
    return { name, state, led: node ? `${((100 * node.slots_led) / SLOTS).toFixed(1)}%` : "" };
  };
  return {
    state,
    findings: findings.map((finding) => finding.text.replaceAll("`", "")),
    served: Number(text.match(/^slots +(\d+) of/m)[1]),
    members: [...text.matchAll(/^(node-\d) {2,}(\w+)/gm)].map(member),
  };
}

// The two are read at different times, so counts in the findings may differ, and the rest may need
// several attempts.
async function fitsAndAgreesWithStatus(page, name) {
  const essence = ({ state, findings, served, members }) => ({
    state,
    served,
    findings: findings.filter((text) => !/^(Every key is served|Hint|Leaders are)/.test(text))
      .map((text) => text.replace(/; also, .*/, "").replace(/(?<!node-)\b\d+/g, "N")),
    members: members.map((it) => [it.name, it.state, Math.round(parseFloat(it.led) || 0)]),
  });
  let screen, status;
  await until("the page agrees with status", async () => {
    [screen, status] = [await readScreen(page), essence(readStatus())];
    return isDeepStrictEqual(essence(screen), status);
  }).catch(() => assert.deepEqual(essence(screen), status));
  await photograph(page, name, "light", DESKTOP.width);
  assert.deepEqual(screen.cutOff, []);
}

async function asksForTheTokenOnceInEachTab(page) {
  [1, 2, 3].forEach(startNode);
  await until("node-1 listens", () => fetch(url(1)).catch(() => false));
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

// The rate depends on the machine, so the page is compared with the replies that it gets.
async function showsTheSumOfTheRates(page) {
  const sums = [];
  await until("the page shows the sum of the rates of two busy nodes", async () => {
    const { nodes } = await (await page.waitForResponse(url(1) + CLUSTER)).json();
    const rates = nodes.map(({ load }) => load?.commands_per_second).filter(Boolean);
    if (rates.length >= 2) sums.push(rates.reduce((sum, rate) => sum + rate));
    const shown = await page.locator("#totals dd").nth(1).textContent();
    return sums.includes(Number(shown.replaceAll(",", "")));
  });
}

async function showsThreeMembersAndTheirLoad(page) {
  await sees(page, "#members", /(alive\d\d\.\d%\d.*){3}/);
  await sees(page, "#verdict", /OK\s*Every key is served\.\s*$/);
  await sees(page, "#survival", "Survives a node's loss: yes");
  const unused = "#rebalancing, #evictions, #local, #egress, #databases";
  await until("unused features are hidden", async () =>
    (await page.locator(unused).filter({ visible: true }).count()) === 0);
  run(loadgen, "load", address(1, "client"), "--keys=20k", "--value-size=4000", "-c4", "-P16");
  for (const number of [1, 2]) {
    const rate = `--rate=${120 + 20 * number}`;
    const load = ["--keys=20k", "--ratio=get=1", rate, "--duration=10m", "-c4"];
    startProgram(loadgen, "run", address(number, "client"), ...load);
  }
  await sees(page, "#totals", /3 of 3Operations\/s[1-9][\d,]*Worst p99\d.*\(approx\.\)20,000/);
  await sees(page, "#members", /(100\.0%[\d,]+20,000.*){3}/);
  await showsTheSumOfTheRates(page);
  redis("-n", "16", "mset", "a", "1", "b", "2");
  await sees(page, "#databases", /0 to 1520,000-all162[\d.]+\s\w*Bnode-/);
  await sees(page, "#disk", /wellWAL[\d.]+\sMiB/);
}

async function showsNoRateOfANodeWithoutClients(page) {
  const row = page.locator("#members tr", { hasText: "node-3" });
  await sees(row, "[data-label='Client ops/s']", /^-$/);
}

// A tab without stored colors receives an extra member whose name sorts first.
async function keepsColoursWhenAMemberIsAdded(page) {
  const colours = (of) => of.locator("#members button.member", { hasText: "node-" })
    .locator(".swatch").evaluateAll((all) => all.map((swatch) => swatch.style.background));
  const add = ({ overview: { members } }) => members.unshift({ ...members[0], name: "anna" });
  await withChangedReplies(page, add, async (tab) => {
    await sees(tab, "#members", "anna");
    assert.deepEqual(await colours(tab), await colours(page));
  });
  assert.equal(new Set(await colours(page)).size, 3);
}

async function scrollsAHundredMembersWithTheProblemsFirst(page) {
  const add = ({ overview: { members } }) => {
    const dead = (_, number) => ({ ...members[0], name: `other-${number}`, state: "dead" });
    members.push(...Array.from({ length: 97 }, dead));
  };
  await withChangedReplies(page, add, async (tab) => {
    await sees(tab, "#summary", "3 alive, 97 dead");
    await photograph(tab, "hundred", "light", DESKTOP.width);
    const { members, cutOff } = await readScreen(tab);
    assert.deepEqual([members.length, members[0].name], [100, "other-0"]);
    assert.deepEqual(cutOff.filter((text) => !/^(other-([4-9]|\d\d)|node-\d)127/.test(text)), []);
  });
}

async function showsAReplacedMemberWithoutAWarning(page) {
  const former = { name: "former", state: "dead", retired: true, replaced: true };
  const add = ({ overview: { members } }) => members.push({ ...members[0], ...former });
  await withChangedReplies(page, add, async (tab) => {
    await sees(tab, "#members .state.soft", "retired");
    await sees(tab, "#totals", "Nodes up3 of 3");
  });
}

async function showsTheTrafficBetweenZones(page) {
  const addZone = ({ overview: { members } }) => (members[0].zone = "east");
  await withChangedReplies(page, addZone, async (tab) => {
    await sees(tab, "#local", /this node: .*started: [\d.]+%$/);
    await sees(tab, "#egress", /started: 0\sB$/);
  });
}

// The replies of the moment between two steps of a leave, when no sender has a slot to move.
async function saysNothingOfMovesWhileANodeAwaitsSlots(page) {
  const events = ["no slots are left to migrate", "slots are pending migration"];
  const change = ({ nodes, overview }) => {
    nodes[0].ready = false;
    overview.events = events.map((text) => ({ text, seconds_ago: 0 }));
  };
  await withChangedReplies(page, change, async (tab) => {
    await sees(tab, "#members", "not ready");
    assert.doesNotMatch(await tab.innerText("body"), /no slots|all is well/i);
  });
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

// Node 2 gets the commands, so the page of node 1 depends on its report.
async function showsHitsErrorsAndHotKeysAsText(page) {
  const repeat = (times, ...words) => run("redis-cli", "-p", port(2), "-r", times, ...words);
  await sees(page, "#hits", "now: 100.0%");
  repeat(7, "incrby", "k", "no number");
  await sees(page, "#errors", /started: [1-9]/);
  const keys = ["<script>alert(1)</script>", "report:".repeat(30), "user:1000"];
  await until("the page lists the hot keys", async () => {
    repeat(100, "mget", ...keys);
    const shown = await page.locator("#hot code").allTextContents();
    return shown.includes(keys[0]) && shown.includes(`${keys[1].slice(0, 128)}\u2026`);
  });
  await sees(page, "#hits", /started: \d?\d\.\d%$/);
}

async function noOtherSiteChangesAnything(page) {
  const site = http.createServer((_, answer) => answer.end("another site")).listen(0, "127.0.0.1");
  await once(site, "listening");
  const tab = await page.context().newPage();
  await tab.goto(`http://127.0.0.1:${site.address().port}/`);
  // Target a node that requires no token.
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
  await press(page, "Pause rebalancing");
  await press(page, "Cancel");
  assert.equal(ask("moves").paused, false);
  await press(page, "Pause rebalancing");
  await press(page, "Pause");
  await sees(page, "#moves", "paused");
  await sees(page, "#events", "rebalancing is paused");
  await sees(page, "#verdict", /OK\s*Every key is served\.node-4 is joining/);
  await sees(page, "#rate .mark span", /^node-4 (joining|alive)$/);
  await fitsAndAgreesWithStatus(page, "join");
}

async function asksForThePasswordBeforeAChange(page) {
  // On its cluster port, the password is for node 2 alone.
  const own = ask("members").find(({ name }) => name === "node-2").cluster_client;
  const configure = (login, password) =>
    run("redis-cli", "-p", own.split(":")[1], ...login, "CONFIG", "SET", "requirepass", password);
  configure([], "p\u00e4ss");
  const tab = await page.context().newPage();
  await tab.goto(url(2));
  await press(tab, "Resume rebalancing");
  await press(tab, "Resume");
  await sees(tab, "#failure", "needs the password");
  await tab.getByLabel("Password").fill("wrong");
  await press(tab, "Resume");
  await sees(tab, "#failure", "wrong password");
  await tab.getByLabel("Password").fill("p\u00e4ss");
  await press(tab, "Resume");
  await press(tab, "Pause rebalancing");
  await press(tab, "Pause");
  await sees(tab, "#moves", "paused");
  await tab.close();
  configure(["--no-auth-warning", "-a", "p\u00e4ss"], "");
}

async function keepsTheFocusWhileAKilledNodeTurnsDead(page) {
  await press(page, "node-2");
  killNode(3);
  await sees(page, "#members tr", /node-3.*dead/);
  await sees(page, "#verdict", /DEGRADED\s*node-3 is dead/);
  const row = await page.locator("#members tr", { hasText: "node-3" }).innerText();
  assert.doesNotMatch(row, /\u2192/);
  await sees(page, ":focus[aria-pressed=true]", "node-2");
  await page.keyboard.press("Enter");
  await sees(page, "#rate .mark span", "node-3 dead");
  await fitsAndAgreesWithStatus(page, "crash");
}

async function fitsSixMembersInEveryLayout(page) {
  [5, 6].forEach(startNode);
  await sees(page, "#totals", "Nodes up5 of 6");
  await photograph(page, "middle", "light", 700);
  await photograph(page, "narrow", "light", 320);
  await photograph(page, "dark", "dark", DESKTOP.width);
  await fitsAndAgreesWithStatus(page, "six");
}

async function removesTheDeadMember(page) {
  await press(page, "Remove node-3");
  // The node refuses as long as a slot has no quorum, which a slow failover prolongs.
  await until("the removal is accepted", async () => {
    const isRemoval = (answer) => answer.request().method() === "DELETE";
    const [answer] = await Promise.all([page.waitForResponse(isRemoval), press(page, "Remove")]);
    return answer.ok();
  });
  await sees(page, "#events", "node-3 has left");
}

async function showsALeave(page) {
  await press(page, "Resume rebalancing");
  await press(page, "Resume");
  startProgram(piccolo, "leave", "--admin", address(2, "admin"), "--yes");
  await sees(page, "#members tr", /node-2.*leaving/);
  await fitsAndAgreesWithStatus(page, "leave");
}

async function showsAnOutage(page) {
  [2, 4, 5, 6].forEach(killNode);
  await sees(page, "#verdict", "DOWN");
  await sees(page, "#totals", /Nodes up1 of 5.*unknown/);
  await fitsAndAgreesWithStatus(page, "outage");
}

async function saysWhenItsOwnNodeIsGone(page) {
  killNode(1);
  await sees(page, "#verdict", /UNKNOWN\s*This node does not answer/);
}

async function photograph(page, name, colorScheme, width) {
  await page.emulateMedia({ colorScheme });
  await page.setViewportSize({ ...DESKTOP, width });
  /* global document -- in functions that run in the page */
  await page.evaluate(() => document.activeElement.blur());
  await page.screenshot({ path: `${folder}/page-${name}.png`, fullPage: true });
  const tooWide = (boxes) =>
    boxes.filter((box) => box.scrollWidth > box.clientWidth + 1).map((box) => box.innerText);
  assert.deepEqual(await page.locator("html, .card, .list, td").evaluateAll(tooWide), []);
}

const STEPS = [
  asksForTheTokenOnceInEachTab,
  showsThreeMembersAndTheirLoad,
  showsNoRateOfANodeWithoutClients,
  keepsColoursWhenAMemberIsAdded,
  scrollsAHundredMembersWithTheProblemsFirst,
  showsAReplacedMemberWithoutAWarning,
  showsTheTrafficBetweenZones,
  saysNothingOfMovesWhileANodeAwaitsSlots,
  findsKeysAndShowsThemAsText,
  showsSlowCommandsWithoutTheirWords,
  showsHitsErrorsAndHotKeysAsText,
  noOtherSiteChangesAnything,
  showsAFourthJoiningAndPausesItsMoves,
  asksForThePasswordBeforeAChange,
  keepsTheFocusWhileAKilledNodeTurnsDead,
  fitsSixMembersInEveryLayout,
  removesTheDeadMember,
  showsALeave,
  showsAnOutage,
  saysWhenItsOwnNodeIsGone,
];

async function main() {
  const browser = await launchChromium();
  const context = await browser.newContext({ viewport: DESKTOP });
  context.setDefaultTimeout(PATIENCE_MILLIS);
  const [page, faults] = [await context.newPage(), []];
  await watchForContradictions(page, (fault) => faults.push(fault));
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
