// Takes the README's pictures of the web page, while `piccolo dev` runs under load.
//
//   node pictures.js PICCOLO LOADGEN FOLDER
//
// FOLDER gets page.png, and frame-N.png for each second of a crash, a restart and a join.

/* global document -- in a function that runs in the page */

const { execFileSync, spawn } = require("node:child_process");
const { once } = require("node:events");
const { setTimeout: pause } = require("node:timers/promises");
const { launchChromium } = require("./chromium.js");
const { readScreen } = require("./first_screen.js");

const [piccolo, loadgen, folder] = process.argv.slice(2);
const PAGE = "http://127.0.0.1:7381/";
const KEYS = ["--keys=100k", "--key-prefix=user:", "--value-size=200"];
const PATIENCE_MILLIS = 120_000;
const FRAME_MILLIS = 1_000;
// The charts span 30 s at first, and should be full when the animation begins.
const HISTORY_MILLIS = 30_000;

function start(program, words, stdio) {
  const child = spawn(program, words, { stdio });
  process.on("exit", () => child.kill());
  return child;
}

function startDev() {
  const dev = start(piccolo, ["dev", "--rest-port=0"], ["pipe", "pipe", "inherit"]);
  let printed = "";
  return new Promise((resolve, reject) => {
    dev.stdout.on("data", (text) => (printed += text).includes("Ctrl-C ends it") && resolve(dev));
    dev.on("exit", () => reject(new Error(`piccolo dev has exited: ${printed}`)));
  });
}

// The clients of node-2 would stop at its crash, so only the other two nodes get clients.
function startLoad() {
  for (const [port, rate] of [[7379, 1200], [7399, 800]]) {
    const load = [`--rate=${rate}`, "--dist=zipf:0.9", "--duration=10m", "-c8", "-P16", "-t1"];
    start(loadgen, ["run", `127.0.0.1:${port}`, ...KEYS, ...load], "ignore");
  }
}

async function main() {
  const dev = await startDev();
  execFileSync(loadgen, ["load", "127.0.0.1:7379", ...KEYS, "-P16"]);
  startLoad();
  const browser = await launchChromium();
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 } });
  // The rate of the last second must no longer include the initial writes.
  await pause(3 * FRAME_MILLIS);
  await page.goto(PAGE);
  // A server's only font is often DejaVu, which is much wider than a desktop's.
  await page.evaluate(() => (document.documentElement.style.fontFamily = "Inter, system-ui"));
  await page.getByLabel("Where is this key?").fill("user:1000");
  await page.keyboard.press("Enter");
  await page.evaluate(() => document.activeElement.blur());
  await pause(HISTORY_MILLIS);

  let frames = 0;
  // Records until the page has shown `condition` in `framesAfter` frames.
  async function record(condition, framesAfter) {
    const deadline = Date.now() + PATIENCE_MILLIS;
    for (let left = framesAfter; left > 0; ) {
      if (Date.now() > deadline) throw new Error(`the page never showed ${condition}`);
      const path = `${folder}/frame-${String(frames++).padStart(3, "0")}.png`;
      const [screen] = await Promise.all([readScreen(page), page.screenshot({ path })]);
      if (condition(screen)) left -= 1;
      await page.waitForResponse(`${PAGE}v1/cluster?*`);
      await pause(FRAME_MILLIS / 4);
    }
  }
  const isSettled = (nodes) => ({ state, members, moves }) =>
    state === "OK" && !moves && members.filter(({ isHealthy }) => isHealthy).length === nodes;

  await record(isSettled(3), 2);
  dev.stdin.write("kill 2\n");
  await record(({ members }) => members.some(({ state }) => state === "dead"), 2);
  dev.stdin.write("restart 2\n");
  await record(isSettled(3), 2);
  dev.stdin.write("add\n");
  await record(isSettled(4), 4);
  await page.screenshot({ path: `${folder}/page.png` });

  await browser.close();
  dev.stdin.write("quit\n");
  await once(dev, "exit");
}

main().then(() => process.exit(0));
