// Draws the ring, the nodes inside it, their clients outside it, and the messages of a step.
"use strict";
/* global byId, color, leaseLeft, splitKey, svg */
/* exported drawStage */

/** Distances from the center. */
const RADIUS = { node: 132, leaders: 198, primaries: 213, moved: 223, key: 238, client: 250 };
const NODE_SIZE = 27;
const LABEL_CHARACTERS_MAX = 23;

/** @typedef {{x: number, y: number}} Point */

/** @param {number} radius @param {number} turns clockwise from the top @returns {Point} */
const polar = (radius, turns) => ({
  x: radius * Math.sin(turns * 2 * Math.PI),
  y: -radius * Math.cos(turns * 2 * Math.PI),
});

/** @param {Point} from @param {Point} to @param {number} share @returns {Point} */
const between = (from, to, share) => ({
  x: from.x + (to.x - from.x) * share,
  y: from.y + (to.y - from.y) * share,
});

/** @param {Point} point */
const at = ({ x, y }) => `translate(${x} ${y})`;

/** @param {Frame} frame @param {string} node @param {number} radius */
function place({ names }, node, radius) {
  if (names.length === 1 && radius === RADIUS.node) return { x: 0, y: 0 };
  return polar(radius, names.indexOf(node) / names.length);
}

/** One path for each node's slots. @param {string} letters @param {number} radius */
function band(letters, radius, /** @type {number} */ width) {
  return [...new Set(letters)].map((node) => {
    const arcs = [...letters].flatMap((letter, slot) => {
      if (letter !== node) return [];
      const [from, to] = [slot, slot + 1.05].map((it) => polar(radius, it / letters.length));
      return [`M${from.x} ${from.y}L${to.x} ${to.y}`];
    });
    return svg("path", { class: `band ${color(node)}`, "stroke-width": width, d: arcs.join("") });
  });
}

/** @param {Frame} frame */
function ring({ state: { primaries, leaders, keys }, initial }) {
  /** @param {number} radius @param {number} slot */
  const beside = (radius, slot) => polar(radius, (slot + 0.5) / primaries.length);
  const dots = [...primaries].flatMap((node, slot) => {
    if (node === initial.primaries[slot] || node === "-") return [];
    const transform = at(beside(RADIUS.moved, slot));
    return [svg("circle", { class: `dot ${color(node)}`, r: 2.6, transform })];
  });
  const marks = keys.flatMap(({ name, slot }) => {
    const [from, to] = [beside(RADIUS.leaders - 15, slot), beside(RADIUS.moved + 4, slot)];
    return [
      svg("line", { class: "mark", x1: from.x, y1: from.y, x2: to.x, y2: to.y }),
      svg("text", { class: "key", transform: at(beside(RADIUS.key, slot)) }, name.slice(0, 8)),
    ];
  });
  const bands = [...band(leaders, RADIUS.leaders, 18), ...band(primaries, RADIUS.primaries, 6)];
  return [...bands, ...dots, ...marks];
}

/** @param {Frame} frame */
function links(frame) {
  const nodes = Object.keys(frame.state.nodes);
  return nodes.flatMap((one, index) => nodes.slice(index + 1).map((other) => {
    const [from, to] = [one, other].map((node) => place(frame, node, RADIUS.node));
    const kind = frame.state.cuts.includes(one + other) ? "link cut" : "link";
    return svg("line", { class: kind, x1: from.x, y1: from.y, x2: to.x, y2: to.y });
  }));
}

/** @param {Frame} frame @param {string} name */
function node(frame, name) {
  const { nodes, keys } = frame.state;
  const group = svg("g", { transform: at(place(frame, name, RADIUS.node)) });
  const kind = nodes[name].runs ? color(name) : "nobody";
  group.append(svg("circle", { class: `node ${kind}`, r: NODE_SIZE }));
  group.append(svg("text", { class: "name" }, name));
  const led = keys.filter((key) => key.replicas[name]?.role === "leader");
  let note = nodes[name].runs ? "" : "down";
  if (led.length > 0) {
    const { share } = leaseLeft(led[0].replicas[name], frame.micros);
    const arc = { pathLength: 1, "stroke-dasharray": `${share} 1`, transform: "rotate(-90)" };
    group.append(svg("circle", { class: "lease", r: NODE_SIZE + 5, ...arc }));
    note = share > 0 ? `leads ${led.map((key) => key.name).join(", ")}` : "no lease";
  }
  group.append(svg("text", { class: "note", y: NODE_SIZE + 20 }, note.slice(0, 20)));
  return group;
}

/** Where a message begins or ends. @param {Frame} frame @param {Message} message */
function ends(frame, { from, to }) {
  return [[from, to], [to, from]].map(([party, other]) => {
    if (party === "client") return place(frame, other[0], RADIUS.client);
    const center = place(frame, party[0], RADIUS.node);
    if (party.length === 1) return center;
    // Disks and shards are drawn beside their node. A node's messages then go from side to side.
    return party.endsWith("disk") || party > other
      ? { x: center.x + 120, y: center.y + 40 }
      : { x: center.x - 120, y: center.y + 40 };
  });
}

/** @param {string} text */
const labelWidth = (text) => 9.7 * Math.min(text.length, LABEL_CHARACTERS_MAX) + 14;

/** @param {Point} point @param {string} text @param {string} kind */
function label(point, text, kind) {
  const isLong = text.length > LABEL_CHARACTERS_MAX;
  const shown = isLong ? `${text.slice(0, LABEL_CHARACTERS_MAX - 3)}...` : text;
  const width = labelWidth(text);
  const x = Math.max(width / 2 - 288, Math.min(288 - width / 2, point.x));
  return svg("g", { class: `label ${kind}`, transform: at({ x, y: point.y }) },
    svg("rect", { x: -width / 2, y: -13, width, height: 26, rx: 6 }), svg("text", {}, shown));
}

/** An arrow that grows toward its receiver, or ends at a cross. @param {Frame} frame */
function arrow(frame, /** @type {Message} */ message) {
  const [from, to] = ends(frame, message);
  const length = Math.hypot(to.x - from.x, to.y - from.y);
  const besideLabel = 15 + (24 * Math.abs(to.x - from.x)) / length;
  const [first, last] = [message.from, message.to]
    .map((party) => (party.length === 1 ? NODE_SIZE + 7 : besideLabel) / length);
  const reach = message.blocked ? 0.55 : 1 - last;
  const [tail, head] = [0, frame.progress].map((it) =>
    between(from, to, first + (reach - first) * it));
  const degrees = (Math.atan2(to.y - from.y, to.x - from.x) * 180) / Math.PI;
  const isLost = message.blocked && frame.progress === 1;
  const tip = isLost ? "M-8-8L8 8M-8 8L8-8" : "M-11-7L0 0L-11 7";
  const parties = [message.from, message.to].flatMap((party, index) =>
    party.length === 1 ? [] : [label([from, to][index], party, "party")]);
  return svg("g", { class: `arrow ${isLost ? "lost" : ""}` },
    svg("line", { x1: tail.x, y1: tail.y, x2: head.x, y2: head.y }),
    svg("path", { d: tip, transform: `${at(head)} rotate(${degrees})` }), ...parties);
}

/** The text that the messages of a step share, near their arrows. @param {Frame} frame */
function messageLabel(frame) {
  const { messages } = frame.step;
  if (messages.length === 0) return [];
  const text = splitKey(messages[0]).text.replace(/^(\(error\) \w+).*/, "$1");
  const points = messages.flatMap((message) => ends(frame, message));
  const client = [messages[0].from, messages[0].to].indexOf("client");
  if (client >= 0) {
    const { x, y } = points[client];
    const hasRoomBelow = Math.abs(y) < RADIUS.client - 30;
    const beside = { x: x + 45 + labelWidth(text) / 2, y };
    const point = hasRoomBelow ? { x: x * 1.2, y: y + 30 } : beside;
    return [label(point, text, "message")];
  }
  if (frame.names.length === 1) return [label({ x: 0, y: 100 }, text, "message")];
  // Near the center, the label hides no node.
  const sum = points.reduce((all, it) => ({ x: all.x + it.x, y: all.y + it.y }));
  return [label(between({ x: 0, y: 0 }, sum, 0.15 / points.length), text, "message")];
}

/** @param {Frame} frame */
function drawStage(frame) {
  byId("stage").replaceChildren(
    ...ring(frame),
    ...links(frame),
    ...frame.step.messages.map((message) => arrow(frame, message)),
    ...Object.keys(frame.state.nodes).map((name) => node(frame, name)),
    ...messageLabel(frame),
  );
}
