// Opens reports of loadgen in Chromium, on a desktop in light mode and on a phone in dark mode.
// Prints what they show as JSON, and saves a screenshot next to each.
//
//   node reports.js FILE.html...

/* global document, getComputedStyle */

const { pathToFileURL } = require("node:url");
const { launchChromium } = require("./chromium.js");

const PATIENCE_MILLIS = 120_000;

// Runs in the page.
function describe() {
  const all = (selector, parent = document) => [...parent.querySelectorAll(selector)];
  const box = (element) => element.getBoundingClientRect();
  const drawn = (selector, parent) => all(selector, parent).filter((one) => box(one).width > 0);
  const chart = (svg) => ({
    text: svg.textContent,
    lines: drawn("g", svg).length,
    gaps: drawn(".gap", svg).length,
    errors: drawn(".errors", svg).length,
  });
  return {
    text: document.body.innerText,
    scripts: all("script").length,
    charts: Object.fromEntries(all(".plot > svg").map((svg) => [svg.ariaLabel, chart(svg)])),
    overflow: document.documentElement.scrollWidth - document.documentElement.clientWidth,
    textHeightMin: Math.min(...drawn("text").map((text) => box(text).height)),
    background: getComputedStyle(document.body).backgroundColor,
  };
}

async function view(page, width, colorScheme) {
  await page.setViewportSize({ width, height: 800 });
  await page.emulateMedia({ colorScheme });
  return page.evaluate(describe);
}

async function main() {
  const browser = await launchChromium();
  const [page, requests, messages, shown] = [await browser.newPage(), [], [], []];
  page.setDefaultTimeout(PATIENCE_MILLIS);
  page.on("request", (request) => requests.push(request.url()));
  // Chromium logs invalid SVG attributes, and whatever the page's policy has blocked.
  page.on("console", (message) => messages.push(message.text()));
  for (const file of process.argv.slice(2)) {
    await page.goto(pathToFileURL(file).href);
    const phone = await view(page, 360, "dark");
    const desktop = await view(page, 1160, "light");
    await page.screenshot({ path: file.replace(/\.html$/, ".png"), fullPage: true });
    shown.push({ ...desktop, phone, requests: requests.splice(0), messages: messages.splice(0) });
  }
  await browser.close();
  console.log(JSON.stringify(shown));
}

main();
