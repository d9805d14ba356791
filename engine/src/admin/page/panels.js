// Draws the panels of the first screen: health, load, members, rebalancing and events.

/* global ago, byId, bytes, chart, colourOf, count, duration, fact, facts, html, latency, latestOf,
   percent, prose, show, SLOTS, sum, tableParts */
/* exported drawEvents, drawHealth, drawLoad, drawLocated, drawMembers, drawMoves, drawVerdict */

// A longer list of members scrolls, so it begins with the problems.
const MEMBERS_VISIBLE_MAX = 6;
// Room for an event's label such as "node-2 suspect".
const LABEL_PIXELS = 100;
// Color is never the only cue: each has a symbol and a word.
const SIGNS = { good: "\u25cf", warn: "\u25b2", bad: "\u2715", soft: "\u25cb" };
/** @type {Partial<Record<State, keyof typeof SIGNS>>} */
const TONES = {
  OK: "good", alive: "good", well: "good", DOWN: "bad", dead: "bad", failing: "bad",
  retired: "soft",
};
/** @type {(state: State) => keyof typeof SIGNS} */
const toneOf = (state) => TONES[state] ?? "warn";
/** @type {(state: State, tone?: keyof typeof SIGNS) => Element} */
const badge = (state, tone = toneOf(state)) =>
  html("span", { class: `state ${tone}` }, `${SIGNS[tone]} ${state}`);
/** @type {(name: string | undefined) => Element} */
const swatch = (name) =>
  html("span", { class: "swatch", style: name ? `background: ${colourOf(name)}` : "" });

/** @type {(state: State, texts: string[]) => void} */
function drawVerdict(state, texts) {
  document.title = `${state} - Piccolo`;
  byId("verdict").className = `card ${toneOf(state)}`;
  show("state", badge(state));
  show("findings", texts.map((text) => html("li", {}, prose(text))));
}

const HOME_REASONS = new Map([
  ["clients", "it receives most commands"],
  ["transactions", "many transactions span slots"],
  ["conflicts", "transactions across slots conflict"],
]);

/** @type {(seen: Survey) => void} */
function drawHealth({ cluster, health, summary: { headline, details } }) {
  // Any other headline may begin with a node's name, whose case matters.
  const sentence = `${headline.charAt(0).toUpperCase()}${headline.slice(1)}.`;
  const texts = [health.state === "OK" ? sentence : headline, ...details];
  texts.push(...cluster.security_warnings.map((warning) => `Unprotected: ${warning}`));
  texts.push(...(cluster.hints ?? []).map((hint) => `Hint: ${hint}`));
  if (cluster.home) {
    const reason = HOME_REASONS.get(cluster.home.reason) ?? "that saves round trips";
    texts.push(`Leaders are gathered on ${cluster.home.node}, because ${reason}.`);
  }
  drawVerdict(health.state, texts);
  const id = cluster.cluster?.slice(0, 8) ?? "not found yet";
  show("origin", `${cluster.cache ? "Cache" : "Cluster"} ${id}, as ${cluster.seen_by} sees it`);
  // An outage leaves nothing to forecast.
  const losses = Object.entries(health.state === "DOWN" ? {} : cluster.survival ?? {})
    .flatMap(([kind, loss]) => (loss ? [`Survives a ${kind}'s loss: ${loss.text}.`] : []));
  const growth = cluster.growth?.is_needed ? [`Capacity: ${cluster.growth.text}.`] : [];
  show("survival", [...losses, ...growth].join(" "));
}

/** @type {(seen: Survey, timeline: Timeline) => void} */
function drawLoad({ cluster: { nodes, copies, cache }, members, keys }, timeline) {
  const { rate, p99 } = latestOf(timeline.samples);
  const expected = members.filter((of) => !of.replaced);
  const totals = {
    "Nodes up": `${members.filter((of) => of.isUp).length} of ${expected.length}`,
    "Operations/s": count(rate),
    "Worst p99": latency(p99),
    "Keys (approx.)": keys === null ? "unknown" : count(keys),
    "Memory": bytes(sum(nodes, (node) => node.memory_used_bytes)),
    [cache ? "Active cache nodes" : "Target replicas"]: count(cache?.active_nodes ?? copies),
  };
  show("totals", Object.entries(totals).map((one) => html("div", {}, fact(one))));
  const labelPercent = (100 * LABEL_PIXELS) / (byId("rate").clientWidth || Infinity);
  show("rate", chart("Operations per second", { ...timeline, labelPercent }, { rate: "" }, count));
  const lines = { p99: "\u2014 p99", p50: "\u00b7\u00b7\u00b7 p50" };
  /** @type {(micros: number) => string} */
  const orIdle = (micros) => (micros ? latency(micros) : "idle");
  show("latency", chart("Latency of the slowest node", timeline, lines, orIdle));
}

// Members of equal rank keep their order, so that rows do not move with every refresh.
/** @type {(members: Member[]) => Member[]} */
function problemsFirst(members) {
  /** @type {(member: Member) => number} */
  const rank = ({ state, replaced, node, note }) => {
    if (!node) return replaced ? members.length : 0;
    const hasFault = node.stalled || node.loading || node.disk_trouble;
    const isFull = node.memory_used_bytes >= 0.9 * (node.memory_limit_bytes || Infinity);
    return 1 + [hasFault, state !== "alive", note, isFull, true].findIndex(Boolean);
  };
  return [...members].sort((one, other) => rank(one) - rank(other));
}

/** @type {(members: Member[], nodes: NodeHealth[]) => string} */
function summarize(members, nodes) {
  const states = [...new Set(members.map(({ word }) => word))].sort()
    .map((word) => `${members.filter((of) => of.word === word).length} ${word}`);
  /** @type {(values: number[], format: typeof count) => string} */
  const range = (values, format) =>
    `${format(Math.min(...values))} to ${format(Math.max(...values))}`;
  const keys = range(nodes.map((node) => node.keys), count);
  const memory = range(nodes.map((node) => node.memory_used_bytes), bytes);
  return `${states.join(", ")}. Per node: ${keys} keys, ${memory}. Problems come first.`;
}

/** @type {(seen: Survey, chosen: string | null) => void} */
function drawMembers({ cluster, members }, chosen) {
  // The ring assigns slots to a member that is down, so its shares are no target then.
  const hasTarget = cluster.moves.slots_left > 0 && members.every((of) => of.isUp || of.retired);
  const hasTeams = members.some(({ team = 1 }) => team > 1);
  /** @type {(member: Member) => Content[]} */
  const row = (member) =>
    [nameCell(member, chosen, hasTeams), stateCell(member), ...figureCells(member, hasTarget)];
  const heads = [
    "Node", "State", "Slots led", "Slots held", "Keys led", "Keys held", "Memory", "Client ops/s",
    "p99", "Clients",
  ];
  const isLarge = members.length > MEMBERS_VISIBLE_MAX;
  show("members", tableParts(heads, (isLarge ? problemsFirst(members) : members).map(row)));
  show("summary", isLarge && summarize(members, cluster.nodes));
}

/** @type {(member: Member, chosen: string | null, hasTeams: boolean) => Child[]} */
function nameCell({ name, client, zone, team }, chosen, hasTeams) {
  const choice = { class: "member", "data-choose": name, "aria-pressed": name === chosen };
  const where = html("small", {}, `${client} ${zone}${hasTeams && team ? ` team-${team}` : ""}`);
  return [html("button", choice, swatch(name), name), where];
}

/** @type {(member: Member) => Child[]} */
function stateCell({ name, state, word, note }) {
  const removal = { "data-remove": name, "aria-label": `Remove ${name}` };
  // Any node that awaits a slot is not ready, and still serves every key.
  const isRoutine = !note || note === "not ready";
  return [
    badge(word, word === "alive" && !isRoutine ? "warn" : toneOf(word)),
    state === "dead" && html("button", removal, "Remove"),
    note && html("small", { class: isRoutine ? "" : "warn" }, note),
  ];
}

/** @type {(member: Member, hasTarget: boolean) => Content[]} */
function figureCells({ node, held, slotsAssigned }, hasTarget) {
  if (!node) return [];
  const { keys, memory_used_bytes: used, memory_limit_bytes: limit, load } = node;
  const [now, then] = [node.slots_led, slotsAssigned].map((slots) => percent(slots / SLOTS));
  const sizes = [
    hasTarget && now !== then ? `${now} \u2192 ${then}` : now,
    held ? percent(held.slots / SLOTS) : "-",
    // A node also counts the keys of slots in which it has lost its quorum.
    node.slots_led ? count(keys) : "-",
    held ? count(held.keys) : "-",
    [bytes(used), limit && html("small", {}, ` of ${bytes(limit)}`)],
  ];
  if (!load) return sizes;
  const { commands_per_second: rate, p99_micros: p99, connections } = load;
  return [...sizes, rate || connections ? count(rate) : "-", latency(p99), count(connections)];
}

/** @type {(seen: Survey, located: Located | null) => void} */
function drawLocated({ present, next, members }, located) {
  if (!located) return show("located");
  if ("failure" in located) return show("located", facts({ Failed: located.failure }));
  const { key, slot } = located;
  /** @type {(range: SlotRangeStatus) => boolean} */
  const holds = ({ first, last }) => first <= slot && slot <= last;
  const name = present.find(holds)?.leader;
  const leader = members.find((of) => of.name === name && of.node?.slots_led);
  show("located", facts({
    "Key": html("code", {}, key),
    "Slot": String(slot),
    "Leader": leader ? `${leader.name} at ${leader.client}` : "none",
    "Placement": next.find(holds)?.owners.join(", "),
  }));
}

// No count of pending slots proves that none will follow, so nothing is said without one.
/** @type {(seen: Survey) => void} */
function drawMoves({ cluster, health }) {
  const { paused, slots_done: done, slots_left: left, bytes_done, seconds_left } = cluster.moves;
  const far = `${count(done)} of ${count(done + left)} slots moved, ${bytes(bytes_done)} sent`;
  const proceeds = !paused && health.state !== "DOWN";
  const rest = seconds_left && proceeds ? `, about ${duration(seconds_left)} left` : "";
  show("moves", paused && badge("paused"), `${far}${rest}.`);
  Object.assign(byId("progress"), { max: done + left || 1, value: done });
  byId("rebalancing").hidden = !left;
  show("pause", paused ? "Resume rebalancing" : "Pause rebalancing");
}

/** @type {(events: TimedEvent[]) => void} */
function drawEvents(events) {
  show("events", events.map(({ member, text, seconds_ago }) =>
    html("li", {}, html("p", {}, swatch(member), text), ago(seconds_ago))));
}
