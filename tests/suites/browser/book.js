// Searches the built book in Chromium without a network, and opens a result.
//
//   node book.js target/book

const assert = require("node:assert/strict");
const { pathToFileURL } = require("node:url");
const { launchChromium } = require("./chromium.js");

const PATIENCE_MILLIS = 120_000;

async function main(book) {
  const browser = await launchChromium();
  try {
    const page = await browser.newPage({ offline: true });
    page.setDefaultTimeout(PATIENCE_MILLIS);
    const problems = [];
    page.on("pageerror", (error) => problems.push(error.message));
    page.on("request", (request) => {
      if (!request.url().startsWith("file:")) problems.push(request.url());
    });
    await page.goto(pathToFileURL(`${book}/index.html`).href);
    await page.click("#mdbook-search-toggle");
    await page.locator("#mdbook-searchbar").pressSequentially("needrestart");
    await page.locator('#mdbook-searchresults a[href*="start/installing.html"]').first().click();
    await page.waitForURL(/installing\.html/);
    assert.match(await page.innerText("main"), /needrestart/);
    assert.deepEqual(problems, []);
  } finally {
    await browser.close();
  }
}

main(process.argv[2]);
