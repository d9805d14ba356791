// The ring, and lines over time.

const SLOTS = 16384;
// Told apart with each kind of colour blindness (source: Okabe and Ito).
const COLOURS = ["#0072b2", "#e69f00", "#009e73", "#cc79a7", "#56b4e9", "#d55e00", "#f0e442"];
const FAINT = "var(--line)";
const CHART_MILLIS_MIN = 30_000;
// Samples further apart are not joined: nothing is known of the time between them.
const GAP_MILLIS = 5_000;

// By first sight, so that nobody's colour changes when another joins.
const colours = new Map();

function colourOf(name) {
  if (!colours.has(name)) colours.set(name, COLOURS[colours.size % COLOURS.length]);
  return colours.get(name);
}

const ledBy = (ranges, name) => ranges.filter((range) => range.leader === name);
const shareOf = (ranges) => sum(ranges, ({ first, last }) => last - first + 1) / SLOTS;

function point(slot, radius) {
  const angle = (2 * Math.PI * slot) / SLOTS;
  return `${(radius * Math.sin(angle)).toFixed(5)} ${(-radius * Math.cos(angle)).toFixed(5)}`;
}

// In two halves: one arc cannot be a whole circle.
function arc({ first, last }, radius) {
  const to = (slot) => `A${radius} ${radius} 0 0 1 ${point(slot, radius)}`;
  return `M${point(first, radius)}${to((first + last + 1) / 2)}${to(last + 1)}`;
}

function band(ranges, names, radius, width) {
  const arcs = (name) => {
    const d = ledBy(ranges, name).map((range) => arc(range, radius)).join("");
    return svg("path", { d, stroke: colourOf(name) }, svg("title", {}, name));
  };
  const ground = svg("circle", { r: radius, stroke: FAINT });
  return svg("g", { "stroke-width": width }, ground, names.map(arcs));
}

// The slots of these members, with a needle at `slot` if there is one.
function ringPicture({ present, next }, names, slot) {
  const led = shareOf(present.filter((range) => names.includes(range.leader)));
  const needle = { stroke: "var(--text)", "stroke-width": 3, "stroke-linecap": "round" };
  return [
    band(present, names, 91, 22),
    band(next, names, 70, 10),
    slot !== undefined && svg("path", { d: `M${point(slot, 58)}L${point(slot, 108)}`, ...needle }),
    svg("text", { class: "large" }, count(led * SLOTS)),
    svg("text", { y: 16 }, `of ${count(SLOTS)} slots`),
  ];
}

function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * [1, 2, 5, 10].find((step) => step * power >= value);
}

// `lines` has the label of each field of the samples that is drawn.
function chart(samples, lines, format) {
  const [fields, latest] = [Object.keys(lines), samples.at(-1)];
  const top = roundUp(Math.max(10, ...fields.flatMap((field) => samples.map((of) => of[field]))));
  const span = Math.max(CHART_MILLIS_MIN, latest.at - samples[0].at);
  const step = (field) => (sample, at) => {
    const joined = at > 0 && sample.at - samples[at - 1].at < GAP_MILLIS;
    const [x, y] = [1 - (latest.at - sample.at) / span, 1 - sample[field] / top];
    return `${joined ? "L" : "M"}${100 * x} ${100 * y}`;
  };
  const paths = fields.map((field) => svg("path", { d: samples.map(step(field)).join("") }));
  const legend = fields.map((field) => `${lines[field]} ${format(latest[field])}`).join(", ");
  const ends = (...texts) => html("div", { class: "row soft" }, texts.map((t) => html("p", {}, t)));
  const frame = { viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img" };
  return [
    html("p", {}, legend),
    ends(format(top)),
    svg("svg", { ...frame, "aria-label": `${legend}; never above ${format(top)}` }, paths),
    ends(ago(span / 1000), "now"),
  ];
}
