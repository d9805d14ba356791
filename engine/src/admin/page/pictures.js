// SVG graphics: the ring diagram and the time series charts.

/* global ago, bytes, count, html, latestOf, SLOTS, sum, svg */
/* exported assignColours, chart, colourOf, ringPicture */

// Distinguishable with every kind of color blindness (source: Okabe and Ito).
const COLOURS = ["#0072b2", "#e69f00", "#009e73", "#cc79a7", "#56b4e9", "#d55e00", "#f0e442"];
const FAINT = "var(--line)";
const CHART_MILLIS_MIN = 30_000;
// Samples further apart are not connected, since there is no data for the time between them.
const GAP_MILLIS = 5_000;
// The labels of events take up to this many lines above a plot.
const LABEL_LINES = 2;

// The index of each member's color. It is kept in session storage to survive a reload.
/** @type {Map<string, number>} */
const colours = new Map(JSON.parse(sessionStorage.getItem("colours") ?? "[]"));

/** @type {(name: string) => string} */
const colourOf = (name) => COLOURS[colours.get(name) ?? -1] ?? "var(--soft)";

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
    const d = ranges.filter(({ leader }) => leader === name).map((of) => arc(of, radius)).join("");
    return svg("path", { d, stroke: colourOf(name) }, svg("title", {}, name));
  };
  const ground = svg("circle", { r: radius, stroke: FAINT });
  return svg("g", { "stroke-width": width }, ground, names.map(arcs));
}

// Draws the slots of the chosen member or of all, with a needle at `slot` if it is given.
/** @type {(seen: Survey, chosen: string | null, slot: number | undefined) => Child[]} */
function ringPicture({ members, served, present, next, ring }, chosen, slot) {
  const shown = members.filter(({ name, isUp }) => (chosen ? name === chosen : isUp));
  // The routes still name a leader that has lost its quorum.
  const leaders = shown.filter(({ node }) => node?.slots_led);
  const figure = chosen ? sum(leaders, ({ node }) => node?.slots_led ?? 0) : served;
  const needle = { stroke: "var(--text)", "stroke-width": 3, "stroke-linecap": "round" };
  return [
    band(ring.ring_leaders ?? next, shown.map(({ name }) => name), 94, 12),
    band(present, leaders.map(({ name }) => name), 73, 22),
    slot !== undefined && svg("path", { d: `M${point(slot, 58)}L${point(slot, 104)}`, ...needle }),
    svg("text", { class: "large" }, count(figure)),
    svg("text", { y: 14 }, `of ${count(SLOTS)} slots`),
    svg("text", { y: 25 }, chosen ? "led" : "served"),
  ];
}

/** @type {(value: number) => number} */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 5].find((step) => step * power >= value) ?? 10);
}

// A line for each event. The newest events about members get labels, as far as those fit.
/** @type {(timeline: Timeline, percentOf: (at: number) => number) => Element[]} */
function marks({ samples, events, labelPercent }, percentOf) {
  const freeUpTo = Array(labelPercent ? LABEL_LINES : 0).fill(100);
  // A member is alive a moment after it began to join, which needs no second mark.
  /** @type {(event: TimedEvent, index: number) => boolean} */
  const isMarked = ({ at, member, state }, index) => at >= samples[0].at && !(state === "alive" &&
    events.slice(index + 1).find((earlier) => earlier.member === member)?.state === "joining");
  return events.filter(isMarked).map(({ at, text, member, state }) => {
    const x = percentOf(at);
    const place = `left: calc(${x.toFixed(2)}% - 1px)`;
    if (!member) return html("div", { class: "mark", title: text, style: place });
    const nextEnd = x - (labelPercent ?? 0);
    const line = nextEnd < 0 ? -1 : freeUpTo.findIndex((end) => x <= end);
    if (line >= 0) freeUpTo[line] = nextEnd;
    const top = line < 0 ? "" : `top: ${1.4 * (line - LABEL_LINES)}em`;
    const style = `${place}; --member: ${colourOf(member)}; ${top}`;
    const label = line >= 0 && html("span", {}, `${member} ${state}`);
    return html("div", { class: "mark of-member", title: text, style }, label);
  });
}

/**
 * @param {string} title
 * @param {Timeline} timeline NaN leaves a gap in a line
 * @param {Partial<Record<Series, string>>} lines the label of each series that is drawn
 * @param {(value: number) => string} format
 */
function chart(title, timeline, lines, format) {
  const { samples } = timeline;
  const fields = /** @type {Series[]} */ (Object.keys(lines));
  const latest = latestOf(samples);
  const values = fields.flatMap((field) => samples.map((of) => of[field] || 0));
  const highest = Math.max(10, ...values);
  const top = format === bytes ? 2 ** Math.ceil(Math.log2(highest)) : roundUp(highest);
  const span = Math.max(CHART_MILLIS_MIN, latest.at - samples[0].at);
  /** @type {(at: number) => number} */
  const percentOf = (at) => 100 * (1 - (latest.at - at) / span);
  /** @type {(field: Series) => (sample: Sample, at: number) => string} */
  const step = (field) => (sample, at) => {
    if (Number.isNaN(sample[field])) return "";
    const before = samples[at - 1];
    const joined = at > 0 && sample.at - before.at < GAP_MILLIS && !Number.isNaN(before[field]);
    return `${joined ? "L" : "M"}${percentOf(sample.at)} ${100 * (1 - sample[field] / top)}`;
  };
  const paths = fields.map((field) => svg("path", { d: samples.map(step(field)).join("") }));
  const legend = fields.map((field) => `${lines[field]} ${format(latest[field])}`).join(", ");
  const scale = `vertical scale: 0 to ${format(top)}`;
  const frame = { viewBox: "0 -2 100 104", preserveAspectRatio: "none", role: "img" };
  const plot = svg("svg", { ...frame, "aria-label": `${legend}; ${scale}` }, paths);
  return [
    html("div", { class: "title" }, html("h2", {}, title), html("p", {}, legend)),
    html("div", { class: "plot" }, marks(timeline, percentOf), plot),
    html("div", { class: "axis" }, ago(span / 1000), [scale, "now"].map((t) => html("p", {}, t))),
  ];
}
