// Draws each panel of the page from the node's latest replies.

/* global ago, byId, bytes, chart, colourOf, count, duration, fact, facts, html, latency, latestOf,
   ledBy, percent, prose, ringPicture, shareOf, show, SLOTS, sum, tableParts */
/* exported drawActivity, drawDatabases, drawDisk, drawHealth, drawHistory, drawHotKeys, drawLoad,
   drawHotSlots, drawLocated, drawMembers, drawMoves, drawRing, drawVerdict, hitRatio,
   trafficSeries */

const LIST_ROWS_SHOWN = 6;
// A cluster with more members than the first number lists only as many as the second.
const [MEMBERS_LISTED_MAX, MEMBERS_SELECTED] = [16, 10];
// Color is never the only cue: each has a symbol and a word.
const SIGNS = { good: "\u25cf", warn: "\u25b2", bad: "\u2715", soft: "\u25cb" };
/** @type {Partial<Record<State, keyof typeof SIGNS>>} */
const TONES = {
  OK: "good", alive: "good", well: "good", DOWN: "bad", dead: "bad", failing: "bad",
  retired: "soft",
};
/** @type {(state: State) => keyof typeof SIGNS} */
const toneOf = (state) => TONES[state] ?? "warn";
/** @type {(state: State) => Element} */
const badge = (state) =>
  html("span", { class: `state ${toneOf(state)}` }, `${SIGNS[toneOf(state)]} ${state}`);

/** @type {(member: MemberStatus) => boolean} */
const isDown = ({ state }) => state === "dead" || state === "stopped";

/** @type {(member: MemberStatus) => State} */
function stateOf({ state, stopping, retired }) {
  if (retired) return "retired";
  return stopping ? "stopping" : state;
}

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
function drawHealth({ cluster, health }) {
  const texts = health.findings.map((finding) => finding.text);
  texts.push(...cluster.security_warnings.map((warning) => `Unprotected: ${warning}`));
  texts.push(...(cluster.hints ?? []).map((hint) => `Hint: ${hint}`));
  if (cluster.home) {
    const reason = HOME_REASONS.get(cluster.home.reason) ?? "that saves round trips";
    texts.push(`Leaders are gathered on ${cluster.home.node}, because ${reason}.`);
  }
  const summary = health.findings.length ? "Every key is served." : "All is well.";
  drawVerdict(health.state, health.state === "OK" ? [summary, ...texts] : texts);
  const id = cluster.cluster?.slice(0, 8) ?? "not found yet";
  show("origin", `${cluster.cache ? "Cache" : "Cluster"} ${id}, as ${cluster.seen_by} sees it`);
  const losses = Object.entries(cluster.survival ?? {}).flatMap(([kind, loss]) =>
    loss ? [`Survives a ${kind}'s loss: ${loss.text}.`] : []);
  const growth = cluster.growth?.is_needed ? [`Capacity: ${cluster.growth.text}.`] : [];
  show("survival", [...losses, ...growth].join(" "));
}

/** @type {(seen: Survey, samples: Sample[]) => void} */
function drawLoad({ cluster: { nodes, copies, moves, cache }, members }, samples) {
  const totals = {
    "Nodes up": `${nodes.length} of ${members.filter((of) => !of.replaced).length}`,
    "Operations/s": count(latestOf(samples).rate),
    "Worst p99": latency(latestOf(samples).p99),
    // Nodes report at different times, so a migrating slot may be counted twice or not at all.
    [moves.slots_left ? "Keys (approx.)" : "Keys"]: count(sum(nodes, (node) => node.keys)),
    "Memory": bytes(sum(nodes, (node) => node.memory_used_bytes)),
    [cache ? "Active cache nodes" : "Target replicas"]: count(cache?.active_nodes ?? copies),
  };
  show("totals", Object.entries(totals).map((one) => html("div", { class: "card" }, fact(one))));
  show("rate", chart(samples, { rate: "\u2014 all nodes:" }, count));
  /** @type {(micros: number) => string} */
  const orIdle = (micros) => (micros ? latency(micros) : "idle");
  show("latency", chart(samples, { p99: "\u2014 p99", p50: "\u00b7\u00b7\u00b7 p50" }, orIdle));
}

/** @type {(counts: ActivityCounts) => number} */
const hitRatio = ({ hits, misses }) => hits / (hits + misses);

/** @type {(percentage: number) => string} */
const shareOfReads = (of) => (Number.isNaN(of) ? "no reads" : percent(of / 100));

/** @type {(counts?: TrafficCounts) => Pick<Sample, "local" | "egress">} */
const trafficSeries = (counts) => ({
  local: counts?.reads ? 100 * Math.max(0, 1 - counts.forwarded_reads / counts.reads) : NaN,
  egress: counts?.cross_zone_sent_bytes ?? 0,
});

/** @type {(activity: ActivityReply, samples: Sample[]) => void} */
function drawActivity({ total, missing, node_total }, samples) {
  const absent = missing.length > 3 ? `${missing.length} nodes` : missing.join(", ");
  const label = absent ? `\u2014 without ${absent}:` : "\u2014 all nodes:";
  /** @type {(id: keyof Elements & Series, format: typeof count, overall: number) => void} */
  const panel = (id, format, overall) => {
    const note = html("div", { class: "soft" }, `Since the nodes started: ${format(overall)}`);
    show(id, chart(samples, { [id]: label }, format), note);
  };
  panel("hits", shareOfReads, 100 * hitRatio(total));
  panel("evictions", count, total.evictions);
  panel("errors", count, total.errors);
  /** @type {(id: "local" | "egress", format: typeof count) => void} */
  const nodePanel = (id, format) => {
    const overall = format(trafficSeries(node_total)[id]);
    const note = html("div", { class: "soft" }, `Since it started: ${overall}`);
    show(id, chart(samples, { [id]: "\u2014 this node:" }, format), note);
  };
  nodePanel("local", shareOfReads);
  nodePanel("egress", bytes);
}

/** @type {(activity: ActivityReply) => void} */
function drawHotKeys({ hot_keys, hot_key_texts: texts, hot_keys_hidden_because: reason }) {
  if (reason) return show("hot", html("p", { class: "soft" }, prose(`Hidden because ${reason}.`)));
  /** @type {(hot: HotKeyStatus, index: number) => Content[]} */
  const row = ({ truncated, database, node, accesses, share }, index) => [
    percent(share),
    html("span", { class: "figure" }, count(accesses)),
    [
      html("code", { dir: "ltr" }, texts[index], truncated && "\u2026"),
      html("span", { class: "soft" }, database && ` in database ${database}`, ` on ${node}`),
    ],
  ];
  drawList("hot", ["Share", "Accesses", "Key"], hot_keys.map(row));
}

/** @type {(activity: ActivityReply) => void} */
function drawHotSlots({ hot_slots }) {
  /** @type {(hot: HotSlotStatus) => Content[]} */
  const row = ({ slot, node, accesses_per_second: rate, share }) => [
    percent(share),
    html("span", { class: "figure" }, count(rate)),
    [String(slot), html("span", { class: "soft" }, ` on ${node}`)],
  ];
  drawList("hot-slots", ["Share", "Accesses/s", "Slot"], hot_slots.map(row));
}

// Members of equal rank keep their order, so that rows do not move with every refresh.
/** @type {(members: MemberStatus[], nodes: NodeHealth[]) => MemberStatus[]} */
function problemsFirst(members, nodes) {
  const byName = new Map(nodes.map((node) => [node.name, node]));
  /** @type {(member: MemberStatus) => number} */
  const rank = ({ name, state, replaced }) => {
    const node = byName.get(name);
    if (!node) return replaced ? members.length : 0;
    const hasFault = node.stalled || node.loading || node.disk_trouble;
    const isFull = node.memory_used_bytes >= 0.9 * (node.memory_limit_bytes || Infinity);
    return 1 + [hasFault, state !== "alive", !node.ready, isFull, true].findIndex(Boolean);
  };
  return [...members].sort((one, other) => rank(one) - rank(other));
}

/** @type {(members: MemberStatus[], nodes: NodeHealth[]) => string} */
function summarize(members, nodes) {
  const states = [...new Set(members.map(stateOf))].sort()
    .map((state) => `${members.filter((of) => stateOf(of) === state).length} ${state}`);
  /** @type {(values: number[], format: typeof count) => string} */
  const range = (values, format) =>
    `${format(Math.min(...values))} to ${format(Math.max(...values))}`;
  const keys = range(nodes.map((node) => node.keys), count);
  const memory = range(nodes.map((node) => node.memory_used_bytes), bytes);
  return `${states.join(", ")}. Per node: ${keys} keys, ${memory}. Problems come first.`;
}

/** @type {(seen: Survey, chosen: string | null, listsAll: boolean) => void} */
function drawMembers({ cluster, members, present, next }, chosen, listsAll) {
  /** @param {MemberStatus} member */
  const row = (member) => {
    const node = cluster.nodes.find(({ name }) => name === member.name);
    const [now, then] = [present, next].map((of) => percent(shareOf(ledBy(of, member.name))));
    // The ring still assigns slots to a member that is down, but no slot migrates to it.
    const share = now === then || isDown(member) ? now : `${now} \u2192 ${then}`;
    const cells = node ? nodeCells(node, cluster.held?.[member.name]) : [];
    return [nameCell(member, chosen), stateCell(member), share, ...cells];
  };
  const heads = [
    "Node", "State", "Slots led", "Slots held", "Keys led", "Keys held", "Memory", "Client ops/s",
    "p99", "Clients",
  ];
  const isLarge = members.length > MEMBERS_LISTED_MAX;
  /** @type {(member: MemberStatus, at: number) => boolean} */
  const isListed = ({ name }, at) => listsAll || at < MEMBERS_SELECTED || name === chosen;
  const listed = isLarge ? problemsFirst(members, cluster.nodes).filter(isListed) : members;
  show("members", tableParts(heads, listed.map(row)));
  show("summary", isLarge && summarize(members, cluster.nodes));
  show("everyone", listsAll ? "Show fewer" : `Show all ${members.length}`);
  byId("everyone").hidden = !isLarge;
}

/** @type {(member: MemberStatus, chosen: string | null) => Child[]} */
function nameCell({ name, client, zone, team }, chosen) {
  const swatch = html("span", { class: "swatch", style: `background: ${colourOf(name)}` });
  const choice = { class: "member", "data-choose": name, "aria-pressed": name === chosen };
  const where = html("span", { class: "soft" }, ` ${client} ${zone}${team ? ` team-${team}` : ""}`);
  return [html("button", choice, swatch, name), where];
}

/** @type {(member: MemberStatus) => Child[]} */
function stateCell(member) {
  const { name, state } = member;
  const removal = { "data-remove": name, "aria-label": `Remove ${name}` };
  return [badge(stateOf(member)), state === "dead" && html("button", removal, "Remove")];
}

/** @type {(node: NodeHealth, held?: HeldReplicas) => string[]} */
function nodeCells({ keys, memory_used_bytes: used, memory_limit_bytes: limit, load }, held) {
  const sizes = [
    held ? percent(held.slots / SLOTS) : "-",
    count(keys),
    held ? count(held.keys) : "-",
    limit ? `${bytes(used)} of ${bytes(limit)}` : bytes(used),
  ];
  if (!load) return sizes;
  const { commands_per_second: rate, p99_micros: p99, connections } = load;
  return [...sizes, rate || connections ? count(rate) : "-", latency(p99), count(connections)];
}

/** @type {(seen: Survey, chosen: string | null, located: Located | null) => void} */
function drawRing(seen, chosen, located) {
  const live = seen.members.filter((member) => !isDown(member));
  show("ring", ringPicture(seen, chosen ? [chosen] : live.map(({ name }) => name), located?.slot));
}

/** @type {(seen: Survey, located: Located | null) => void} */
function drawLocated({ present, next, members }, located) {
  if (!located) return show("located");
  if ("failure" in located) return show("located", facts({ Failed: located.failure }));
  const { key, slot } = located;
  /** @type {(range: SlotRangeStatus) => boolean} */
  const holds = ({ first, last }) => first <= slot && slot <= last;
  const leader = members.find(({ name }) => name === present.find(holds)?.leader);
  show("located", facts({
    "Key": html("code", {}, key),
    "Slot": String(slot),
    "Leader": leader ? `${leader.name} at ${leader.client}` : "none",
    "Placement": next.find(holds)?.owners.join(", "),
  }));
}

/** @type {(moves: MovesReply) => void} */
function drawMoves({ paused, slots_done: done, slots_left: left, bytes_done, seconds_left }) {
  const far = `${count(done)} of ${count(done + left)} slots migrated, ${bytes(bytes_done)} sent`;
  const rest = seconds_left && !paused ? `, about ${duration(seconds_left)} left` : "";
  show("moves", paused && badge("paused"), left ? `${far}${rest}.` : "No slots to migrate.");
  Object.assign(byId("progress"), { hidden: !left, max: done + left || 1, value: done });
  show("pause", paused ? "Resume rebalancing" : "Pause rebalancing");
}

/** @type {(disk: DiskStatus | undefined) => void} */
function drawDisk(disk) {
  if (!disk) return show("disk", facts({ WAL: prose("none; `--data-dir` keeps keys on disk") }));
  show("disk", facts({
    State: badge(disk.state),
    WAL: bytes(disk.log_bytes),
    Free: bytes(disk.free_bytes),
    Directory: html("code", {}, disk.directory),
  }));
}

/** @type {(id: keyof Elements, heads: string[], rows: Content[][]) => void} */
function drawList(id, heads, rows) {
  if (!rows.length) return show(id, html("p", { class: "soft" }, "Nothing so far."));
  /** @type {(some: Content[][]) => Element} */
  const table = (some) => html("table", {}, tableParts(heads, some));
  const rest = rows.slice(LIST_ROWS_SHOWN);
  const more = html("details", {}, html("summary", {}, `${rest.length} more`), table(rest));
  show(id, table(rows.slice(0, LIST_ROWS_SHOWN)), rest.length && more);
}

// Nodes report only the single-slot databases separately.
/** @type {(cluster: ClusterReply) => void} */
function drawDatabases({ nodes, locator, home, shared_slot: shared }) {
  /** @param {NodeHealth} node */
  const led = ({ name, databases = [] }) => databases.map((database) => ({ ...database, name }));
  const whole = nodes.flatMap(led).sort((one, other) => one.number - other.number);
  const inOneSlot = sum(whole, (of) => of.keys) + (shared?.keys ?? 0);
  const spread = Math.max(0, sum(nodes, (of) => of.keys) - inOneSlot);
  const rows = whole.map((of) => [`${of.number}`, count(of.keys), bytes(of.bytes), of.name]);
  const heads = ["Number", "Keys", "Size", "Led by"];
  const listed = locator?.single_slot_databases.join(", ");
  if (shared) rows.unshift([`${listed}`, count(shared.keys), bytes(shared.bytes), shared.leader]);
  const others = listed ? "Spread" : "0 to 15";
  drawList("databases", heads, [[others, count(spread), "-", home?.node ?? "all"], ...rows]);
}

/** @type {(seen: Survey) => void} */
function drawHistory({ events, slowlog }) {
  drawList("events", ["When", "Event"], events.map((of) => [ago(of.seconds_ago), of.text]));
  /** @type {(entry: SlowEntry) => Content[]} */
  const row = ({ unix_millis, micros, command, client }) => [
    ago((Date.now() - unix_millis) / 1000),
    html("span", { class: "figure" }, latency(micros)),
    [html("code", {}, command), " ", html("span", { class: "soft" }, client)],
  ];
  drawList("slowlog", ["When", "Took", "Last command"], slowlog.map(row));
}
