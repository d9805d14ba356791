// Reads the first screen of the web page, and finds the statements on it that disagree.

/* global document, innerHeight, innerWidth, scrollY -- in `readScreen`, which runs in the page */

const SLOTS = 16384;

function readScreen() {
  const all = (selector) => [...document.querySelectorAll(selector)];
  const text = (selector, parent = document) => parent.querySelector(selector)?.textContent ?? "";
  const member = (row) => ({
    name: text(".member", row),
    state: text(".state", row).slice(2),
    isHealthy: text("[data-label=State]", row).endsWith("alive"),
    note: text("[data-label=State] small", row),
    led: text("[data-label='Slots led']", row),
  });
  // Whether the window or a box around the element cuts it off, unless the user scrolls.
  const isCutOff = (element) => {
    const { bottom, right, height } = element.getBoundingClientRect();
    const box = element.parentElement.closest("#findings, .list, .card");
    const end = Math.min(innerHeight - scrollY, box.getBoundingClientRect().bottom);
    return height === 0 || bottom > end + 1 || right > innerWidth;
  };
  const essential = "#state, #findings li, #ring, #members tr, #events li:nth-child(-n + 4), .plot";
  return {
    state: text("#state").slice(2),
    findings: all("#findings li").map((item) => item.textContent),
    totals: Object.fromEntries(all("#totals div").map((it) => [text("dt", it), text("dd", it)])),
    served: text("#ring").endsWith("served") ? Number(text("#ring .large").replace(",", "")) : null,
    moves: document.querySelector("#rebalancing:not([hidden])") ? text("#moves") : "",
    members: all("#members tbody tr").map(member),
    events: all("#events p").map((item) => item.textContent),
    cutOff: all(`#screen :is(${essential})`).filter(isCutOff)
      .map((element) => element.textContent),
  };
}

function contradictions({ state, findings, totals, served, moves, members, events }) {
  if (!members.length || state === "UNKNOWN" || !totals["Nodes up"]) return [];
  const said = findings.join("\n");
  const moved = said.match(/\d+ of \d+ slots moved/)?.[0] ?? "";
  const isSilent = (it) => /suspect|dead|stopped|retired|does not answer/.test(it.state + it.note);
  const isBlamed = ({ name }) =>
    new RegExp(`${name} (does not answer|is (dead|not ready|joining|leaving))`).test(said);
  const rules = {
    "the health, against the slots served":
      served === null || (served === SLOTS ? !/no (quorum|leader)/.test(said) : state !== "OK"),
    "a count of keys, although slots are not served":
      served === null || served === SLOTS || totals["Keys (approx.)"] === "unknown",
    "two counts of moved slots": moves.replaceAll(",", "").includes(moved),
    "no slots are left, although some have yet to move":
      !(moves || /yet to migrate/.test(said)) ||
      !events.find((event) => / migrat/.test(event))?.startsWith("no slots"),
    "an arrow, although nothing moves":
      moves !== "" || members.every(({ led }) => !led.includes("\u2192")),
    "the nodes that are up":
      parseInt(totals["Nodes up"]) === members.filter((it) => !isSilent(it)).length,
    "a healthy member with a finding": !members.some((it) => it.isHealthy && isBlamed(it)),
  };
  return Object.keys(rules).filter((name) => !rules[name]);
}

/** Calls `report` with each contradiction that `page` shows from now on, however briefly. */
async function watchForContradictions(page, report) {
  await page.exposeFunction("checkScreen", (screen) =>
    contradictions(screen).forEach((rule) => report(`${rule}: ${JSON.stringify(screen)}`)));
  await page.addInitScript(`new MutationObserver(() => checkScreen((${readScreen})()))
    .observe(document, { subtree: true, childList: true })`);
}

module.exports = { SLOTS, readScreen: (page) => page.evaluate(readScreen), watchForContradictions };
