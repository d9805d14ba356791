// SVG graphics: the ring diagram and the time series charts.

/* global ago, bytes, count, html, latestOf, sum, svg */
/* exported SLOTS, assignColours, chart, colourOf, ledBy, ringPicture, shareOf */

const SLOTS = 16384;
// Distinguishable with every kind of color blindness (source: Okabe and Ito).
const COLOURS = ["#0072b2", "#e69f00", "#009e73", "#cc79a7", "#56b4e9", "#d55e00", "#f0e442"];
const FAINT = "var(--line)";
const CHART_MILLIS_MIN = 30_000;
// Samples further apart are not connected, since there is no data for the time between them.
const GAP_MILLIS = 5_000;

// The index of each member's color. It is kept in session storage to survive a reload.
/** @type {Map<string, number>} */
const colours = new Map(JSON.parse(sessionStorage.getItem("colours") ?? "[]"));

/** @type {(name: string) => string} */
const colourOf = (name) => COLOURS[colours.get(name) ?? 0];

// A member keeps its color. A new one takes the first free color from an index derived from its
// name ("db2" starts at the second), so that other tabs and other nodes' pages mostly agree.
/** @type {(names: string[]) => void} */
function assignColours(names) {
  for (const name of colours.keys()) if (!names.includes(name)) colours.delete(name);
  const added = names.filter((name) => !colours.has(name));
  for (const name of new Set([...added.filter((one) => /\d$/.test(one)), ...added])) {
    const number = name.match(/\d{1,6}$/)?.[0] ?? sum([...name], (sign) => sign.charCodeAt(0));
    const first = Number(number) + COLOURS.length - 1;
    const choices = COLOURS.map((_, step) => (first + step) % COLOURS.length);
    const taken = [...colours.values()];
    colours.set(name, choices.find((index) => !taken.includes(index)) ?? choices[0]);
  }
  sessionStorage.setItem("colours", JSON.stringify([...colours]));
}

/** @type {(ranges: SlotRangeStatus[], name: string) => SlotRangeStatus[]} */
const ledBy = (ranges, name) => ranges.filter((range) => range.leader === name);
/** @type {(ranges: SlotRangeStatus[]) => number} */
const shareOf = (ranges) => sum(ranges, ({ first, last }) => last - first + 1) / SLOTS;

/** @type {(slot: number, radius: number) => string} */
function point(slot, radius) {
  const angle = (2 * Math.PI * slot) / SLOTS;
  return `${(radius * Math.sin(angle)).toFixed(5)} ${(-radius * Math.cos(angle)).toFixed(5)}`;
}

// In two halves: one arc cannot be a whole circle.
/** @type {(range: SlotRangeStatus, radius: number) => string} */
function arc({ first, last }, radius) {
  /** @type {(slot: number) => string} */
  const to = (slot) => `A${radius} ${radius} 0 0 1 ${point(slot, radius)}`;
  return `M${point(first, radius)}${to((first + last + 1) / 2)}${to(last + 1)}`;
}

/**
 * @param {SlotRangeStatus[]} ranges
 * @param {string[]} names
 * @param {number} radius
 * @param {number} width
 */
function band(ranges, names, radius, width) {
  /** @type {(name: string) => Element} */
  const arcs = (name) => {
    const d = ledBy(ranges, name).map((range) => arc(range, radius)).join("");
    return svg("path", { d, stroke: colourOf(name) }, svg("title", {}, name));
  };
  const ground = svg("circle", { r: radius, stroke: FAINT });
  return svg("g", { "stroke-width": width }, ground, names.map(arcs));
}

// Draws the slots of these members, with a needle at `slot` if it is given.
/** @type {(seen: Survey, names: string[], slot: number | undefined) => Child[]} */
function ringPicture({ cluster, present, next, ring }, names, slot) {
  const led = shareOf(present.filter((range) => names.some((name) => name === range.leader)));
  const served = Math.min(led * SLOTS, SLOTS - cluster.service.slots_unreadable);
  const needle = { stroke: "var(--text)", "stroke-width": 3, "stroke-linecap": "round" };
  return [
    band(ring.ring_leaders ?? next, names, 91, 22),
    band(present, names, 70, 10),
    slot !== undefined && svg("path", { d: `M${point(slot, 58)}L${point(slot, 108)}`, ...needle }),
    svg("text", { class: "large" }, count(served)),
    svg("text", { y: 16 }, `of ${count(SLOTS)} slots`),
  ];
}

/** @type {(value: number) => number} */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 5].find((step) => step * power >= value) ?? 10);
}

/**
 * @param {Sample[]} samples at least one; NaN leaves a gap in a line
 * @param {Partial<Record<Series, string>>} lines the label of each series that is drawn
 * @param {(value: number) => string} format
 */
function chart(samples, lines, format) {
  const fields = /** @type {Series[]} */ (Object.keys(lines));
  const latest = latestOf(samples);
  const values = fields.flatMap((field) => samples.map((of) => of[field] || 0));
  const highest = Math.max(10, ...values);
  const top = format === bytes ? 2 ** Math.ceil(Math.log2(highest)) : roundUp(highest);
  const span = Math.max(CHART_MILLIS_MIN, latest.at - samples[0].at);
  /** @type {(field: Series) => (sample: Sample, at: number) => string} */
  const step = (field) => (sample, at) => {
    if (Number.isNaN(sample[field])) return "";
    const before = samples[at - 1];
    const joined = at > 0 && sample.at - before.at < GAP_MILLIS && !Number.isNaN(before[field]);
    const [x, y] = [1 - (latest.at - sample.at) / span, 1 - sample[field] / top];
    return `${joined ? "L" : "M"}${100 * x} ${100 * y}`;
  };
  const paths = fields.map((field) => svg("path", { d: samples.map(step(field)).join("") }));
  const legend = fields.map((field) => `${lines[field]} ${format(latest[field])}`).join(", ");
  /** @type {(...texts: Child[]) => Element} */
  const ends = (...texts) => html("div", { class: "row soft" }, texts.map((t) => html("p", {}, t)));
  const frame = { viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img" };
  return [
    html("p", {}, legend),
    ends(format(top)),
    svg("svg", { ...frame, "aria-label": `${legend}; never above ${format(top)}` }, paths),
    ends(ago(span / 1000), "now"),
  ];
}
