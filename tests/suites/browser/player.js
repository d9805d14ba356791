// Plays every story of docs/player in Chromium, from file:// and without a network.
//
//   node player.js [FOLDER]   also saves screenshots in FOLDER

const assert = require("node:assert/strict");
const fs = require("node:fs");
const path = require("node:path");
const { pathToFileURL } = require("node:url");
const { launchChromium } = require("./chromium.js");

const FOLDER = path.resolve(__dirname, "../../../docs/player");
const PAGE = pathToFileURL(`${FOLDER}/index.html`).href;
const BYTES_MAX = 2_000_000;
const PATIENCE_MILLIS = 120_000;
const SCREENS = { wide: { width: 1280, height: 800 }, phone: { width: 360, height: 740 } };

/** For each story, a sentence that only the correct run has, and one that only the bug causes. */
const TURNING_POINTS = {
  "04-ring": [/gives 69 of the 256 slots/, /gives 19\d of the 256 slots/],
  "05-gossip": [/C is alive with incarnation 2/, /suspicion against it stayed/],
  "06-replication": [/answers UNKNOWN/, /An acknowledged write is lost/],
  "07-leases": [/Without a lease, A cannot rule out/, /"old", although it has no lease/],
  "07-permits": [/C reaches no leader/, /stale read/],
  "08-wal": [/A answers GET x with "1"/, /A answers GET x with \(nil\)/],
  "09-rebalancing": [/snapshot carries the keys to D: x=1/, /D answers GET x with \(nil\)/],
  "10-transactions": [/A answers GET x with "2"/, /A answers GET x with "1"/],
  "11-simulation": [/C answers GET x with "1"/, /C answers GET x with "2"/],
};

function folderBytes(folder) {
  const sizes = fs.readdirSync(folder, { withFileTypes: true }).map((entry) => {
    const file = path.join(folder, entry.name);
    return entry.isDirectory() ? folderBytes(file) : fs.statSync(file).size;
  });
  return sizes.reduce((sum, size) => sum + size, 0);
}

/** Moves the slider over all steps, and returns what each shows. */
function visitSteps(page) {
  return page.locator("#slider").evaluate((slider) => {
    const { documentElement, body } = slider.ownerDocument;
    return Array.from({ length: slider.max }, (_, index) => {
      slider.value = index + 1;
      slider.oninput();
      return {
        sentence: body.querySelector("#sentence").innerText,
        page: body.querySelector("main").innerText + body.querySelector("#stage").innerHTML,
        overflow: documentElement.scrollWidth - documentElement.clientWidth,
        sliderTop: slider.offsetTop,
      };
    });
  });
}

async function checkRun(page, story, hasBug) {
  await page.locator("#bug").setChecked(hasBug);
  const steps = await visitSteps(page);
  const text = steps.map((step) => step.sentence).join("\n");
  const [correct, broken] = TURNING_POINTS[story];
  assert.match(text, hasBug ? broken : correct);
  assert.doesNotMatch(text, hasBug ? correct : broken);
  assert.doesNotMatch(text, /sends this to/, "a message of a story has no sentence of its own");
  assert.equal(text.includes("The bug shows here"), hasBug);
  for (const step of steps) {
    assert.doesNotMatch(step.page, /undefined|NaN|\[object/, step.sentence);
    assert.equal(step.overflow, 0, step.sentence);
    assert.equal(step.sliderTop, steps[0].sliderTop, `the controls move: ${step.sentence}`);
  }
  return steps.findIndex((step) => (hasBug ? broken : correct).test(step.sentence));
}

async function checkStories(page, screenshots) {
  const stories = await page.locator("nav a").evaluateAll((links) => links.map((it) => it.id));
  assert.deepEqual([...stories].sort(), Object.keys(TURNING_POINTS));
  for (const story of stories) {
    await page.click(`[id="${story}"]`);
    await page.waitForSelector(`[id="${story}"][aria-current=true]`);
    for (const hasBug of [false, true]) {
      const turningPoint = await checkRun(page, story, hasBug);
      if (!screenshots) continue;
      await page.fill("#slider", `${turningPoint + 1}`);
      await page.screenshot({ path: `${screenshots}-${story}${hasBug ? "-bug" : ""}.png` });
    }
  }
}

async function checkControls(page) {
  const expectStep = async (step) => assert.equal(await page.inputValue("#slider"), `${step}`);
  await page.goto(`${PAGE}#08-wal`);
  await page.waitForSelector('[id="08-wal"][aria-current=true]');
  await page.click("#forward");
  await page.keyboard.press("ArrowRight");
  await expectStep(3);
  await page.click("#back");
  await expectStep(2);
  await page.selectOption("#speed", "4");
  await page.click("#play");
  await page.waitForSelector("#sentence :text('The end')");
  assert.equal(await page.innerText("#play"), "Play");
}

async function checkOwnTrace(page) {
  const open = (text) =>
    page.setInputFiles("#file", { name: "my.json", mimeType: "", buffer: Buffer.from(text) });
  const script = fs.readFileSync(`${FOLDER}/traces/06-replication.js`, "utf8");
  const trace = script.slice(script.indexOf("{"), script.lastIndexOf(")"));
  for (const wrong of ["start 3", "null", '{"format":1}', trace.slice(0, 999)]) {
    await page.locator("#problem").evaluate((problem) => problem.replaceChildren());
    await open(wrong);
    await page.waitForSelector("#problem:not(:empty)");
    assert.match(await page.innerText("#problem"), /my\.json cannot be played/);
  }
  await open(`\ufeff${trace.replaceAll("SET x 1", "SET x <i>1</i>")}\r\n`);
  await page.waitForSelector("#bug-switch", { state: "hidden" });
  const steps = await visitSteps(page);
  assert(steps.some((step) => step.sentence === "A client sends SET x <i>1</i> to B."));
}

/** Situations that no story has. The events are shortened from traces of the simulator. */
async function checkOwnSentences(page) {
  const view = (states) =>
    Object.fromEntries(states.map((state, at) => ["AB"[at], { state, incarnation: 1 }]));
  const [alive, node] = [view(["alive", "alive"]), { runs: true, starts: 1 }];
  const sentences = (...later) => {
    const state = {
      nodes: { A: node, B: node }, cuts: [], views: { A: alive, B: alive }, keys: [],
      primaries: "AABB", leaders: "AABB", held: { A: 4, B: 4 },
    };
    const events = [{ line: { number: 1, text: "start 2" } }, { state }, ...later]
      .map((event) => ({ micros: 0, ...event }));
    const play = (trace) => globalThis.stepsOf(trace, {}).map((step) => step.sentence).join(" ");
    return page.evaluate(play, { events });
  };
  const ring = (primaries, ...states) => ({ state: { primaries, views: { A: view(states) } } });
  const message = (to, text) => ({ message: { from: "A", to, text, blocked: false } });
  const restart = [ring("----", "joining"), ring("BBBB", "joining", "alive")];
  assert.doesNotMatch(await sentences(...restart, ring("AABB", "alive", "alive")), /ring/);
  assert.match(await sentences(ring("BBBB", "leaving", "alive")), /gives 2 of the 4 slots/);
  const print = { line: { number: 2, text: "print ring" } };
  assert.match(await sentences({ state: { held: { A: 4 } } }, print), /A 2, B 2/);
  assert.match(await sentences(message("B", "Append 2.4 voters=A,B,B")), /the old B, the new B/);
  assert.match(await sentences(message("client", "(connection closed)")), /without a reply/);
}

async function main(screenshots) {
  assert(folderBytes(FOLDER) < BYTES_MAX, `docs/player has ${folderBytes(FOLDER)} bytes`);
  const browser = await launchChromium();
  try {
    const page = await browser.newPage({ offline: true });
    page.setDefaultTimeout(PATIENCE_MILLIS);
    const problems = [];
    page.on("pageerror", (error) => problems.push(error.message));
    page.on("console", (message) => problems.push(message.text()));
    page.on("request", (request) => {
      if (!request.url().startsWith("file:")) problems.push(request.url());
    });
    await page.goto(PAGE);
    for (const [screen, size] of Object.entries(SCREENS)) {
      await page.setViewportSize(size);
      for (const colorScheme of ["light", "dark"]) {
        await page.emulateMedia({ colorScheme });
        await checkStories(page, screenshots && `${screenshots}/${screen}-${colorScheme}`);
      }
    }
    await checkControls(page);
    await checkOwnTrace(page);
    await checkOwnSentences(page);
    assert.deepEqual(problems, []);
  } finally {
    await browser.close();
  }
}

main(process.argv[2]);
