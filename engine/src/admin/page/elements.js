// Making elements, and numbers as people read them. No text is ever parsed as markup.

const byId = (id) => document.getElementById(id);

const maker = (namespace) => (tag, attributes, ...children) => {
  const element = document.createElementNS(namespace, tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children.flat().filter(Boolean));
  return element;
};
const html = maker("http://www.w3.org/1999/xhtml");
const svg = maker("http://www.w3.org/2000/svg");

// Changes only what differs, so that focus, selection and scrolling outlive each second.
function show(id, ...children) {
  adopt(byId(id), html("div", {}, ...children));
}

function adopt(parent, model) {
  const wanted = [...model.childNodes];
  wanted.forEach((next, at) => {
    const present = parent.childNodes[at];
    if (!present) parent.append(next);
    else if (present.nodeName !== next.nodeName) present.replaceWith(next);
    else if (!present.isEqualNode(next)) alter(present, next);
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}

function alter(present, next) {
  if (present instanceof Text) return present.replaceWith(next);
  // Whether details are open is up to the reader.
  const names = present.getAttributeNames().filter((name) => name !== "open");
  for (const name of names) present.removeAttribute(name);
  for (const { name, value } of next.attributes) present.setAttribute(name, value);
  adopt(present, next);
}

function tableParts(heads, rows) {
  const cell = (cells, head, at) => html("td", { "data-label": head }, cells[at]);
  const row = (cells) => html("tr", {}, heads.map((head, at) => cell(cells, head, at)));
  const head = html("tr", {}, heads.map((text) => html("th", { scope: "col" }, text)));
  return [html("thead", {}, head), html("tbody", {}, rows.map(row))];
}

const fact = ([name, value]) => [html("dt", {}, name), html("dd", {}, value)];
const facts = (named) => Object.entries(named).flatMap(fact);

// Messages of a node have commands between backticks.
const prose = (text) => text.split("`").map((part, at) => (at % 2 ? html("code", {}, part) : part));

const sum = (items, of) => items.reduce((total, item) => total + of(item), 0);
const count = (number) => Math.round(number).toLocaleString("en-US");
const percent = (share) => `${(100 * share).toFixed(1)}%`;

function bytes(number) {
  const step = Math.min(4, Math.floor(Math.log2(number || 1) / 10));
  const unit = ["B", "KiB", "MiB", "GiB", "TiB"][step];
  return `${(number / 1024 ** step).toFixed(step ? 1 : 0)}\u00a0${unit}`;
}

function latency(micros) {
  if (!micros) return "-";
  if (micros >= 1e6) return `${(micros / 1e6).toFixed(1)} s`;
  return micros < 1000 ? `${micros} \u00b5s` : `${(micros / 1000).toFixed(1)} ms`;
}

function duration(seconds) {
  const units = [[86400, "d"], [3600, "h"], [60, "min"]];
  const [size, unit] = units.find(([size]) => seconds >= 2 * size) ?? [1, "s"];
  return `${Math.max(0, Math.round(seconds / size))} ${unit}`;
}

const ago = (seconds) => html("time", {}, `${duration(seconds)} ago`);
