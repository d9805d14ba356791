// Helpers that create and patch DOM elements and format numbers. No text is ever parsed as markup.

/* exported ago, byId, bytes, count, duration, fact, facts, html, latency, latestOf, percent,
   prose, show, sum, svg, tableParts */

/**
 * @template {keyof Elements} Id
 * @param {Id} id
 */
const byId = (id) => /** @type {Elements[Id]} */ (document.getElementById(id));

/** @type {(namespace: string) => (tag: string, of: Attributes, ...all: Content[]) => Element} */
const maker = (namespace) => (tag, attributes, ...children) => {
  const element = document.createElementNS(namespace, tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, `${value}`);
  element.append(...children.flat().flatMap((child) => child || []));
  return element;
};
const html = maker("http://www.w3.org/1999/xhtml");
const svg = maker("http://www.w3.org/2000/svg");

// Patches only the nodes that differ, so that focus, selection and scrolling survive each refresh.
/** @type {(id: keyof Elements, ...children: Content[]) => void} */
function show(id, ...children) {
  adopt(byId(id), html("div", {}, ...children));
}

/** @type {(parent: Element, model: Element) => void} */
function adopt(parent, model) {
  const wanted = [...model.childNodes];
  wanted.forEach((next, at) => {
    const present = parent.childNodes[at];
    if (!present) parent.append(next);
    else if (present.nodeName !== next.nodeName) present.replaceWith(next);
    else if (!present.isEqualNode(next)) alter(present, next);
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild?.remove();
}

/** @type {(present: ChildNode, next: ChildNode) => void} */
function alter(present, next) {
  if (!(present instanceof Element && next instanceof Element)) return present.replaceWith(next);
  // Keep `open`: the user decides whether a <details> element is expanded.
  const names = present.getAttributeNames().filter((name) => name !== "open");
  for (const name of names) present.removeAttribute(name);
  for (const { name, value } of next.attributes) present.setAttribute(name, value);
  adopt(present, next);
}

/** @type {(heads: string[], rows: Content[][]) => Element[]} */
function tableParts(heads, rows) {
  /** @param {Content[]} cells */
  const row = (cells) =>
    html("tr", {}, heads.map((head, at) => html("td", { "data-label": head }, cells[at])));
  const head = html("tr", {}, heads.map((text) => html("th", { scope: "col" }, text)));
  return [html("thead", {}, head), html("tbody", {}, rows.map(row))];
}

/** @type {(pair: [string, Content]) => Element[]} */
const fact = ([name, value]) => [html("dt", {}, name), html("dd", {}, value)];
/** @type {(named: Record<string, Content>) => Element[]} */
const facts = (named) => Object.entries(named).flatMap(fact);

// A node's messages put commands between backticks, which become <code> elements.
/** @type {(text: string) => Child[]} */
const prose = (text) => text.split("`").map((part, at) => (at % 2 ? html("code", {}, part) : part));

/** @type {<Item>(items: Item[], of: (item: Item) => number) => number} */
const sum = (items, of) => items.reduce((total, item) => total + of(item), 0);
/** @type {(samples: Sample[]) => Sample} */
const latestOf = (samples) => samples[samples.length - 1];
/** @type {(number: number) => string} */
const count = (number) => Math.round(number).toLocaleString("en-US");
/** @type {(share: number) => string} */
const percent = (share) => `${(100 * share).toFixed(1)}%`;

/** @type {(number: number) => string} */
function bytes(number) {
  const step = Math.min(4, Math.floor(Math.log2(number || 1) / 10));
  const unit = ["B", "KiB", "MiB", "GiB", "TiB"][step];
  return `${(number / 1024 ** step).toFixed(step ? 1 : 0)}\u00a0${unit}`;
}

/** @type {(micros: number) => string} */
function latency(micros) {
  if (!micros) return "-";
  if (micros >= 1e6) return `${(micros / 1e6).toFixed(1)} s`;
  if (micros < 1000) return `${micros} \u00b5s`;
  return `${(micros / 1000).toFixed(micros < 100_000 ? 1 : 0)} ms`;
}

/** @type {(seconds: number) => string} */
function duration(seconds) {
  /** @type {[number, string][]} */
  const units = [[86400, "d"], [3600, "h"], [60, "min"]];
  const [size, unit] = units.find(([size]) => seconds >= 2 * size) ?? [1, "s"];
  return `${Math.max(0, Math.round(seconds / size))} ${unit}`;
}

/** @type {(seconds: number) => Element} */
const ago = (seconds) => html("time", {}, `${duration(seconds)} ago`);
