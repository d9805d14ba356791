// Draws the cards below the first screen. A card stays empty, and so hidden, until it matters.

/* global ago, badge, bytes, chart, count, facts, html, latency, percent, prose, show, sum,
   tableParts */
/* exported drawDetails, hitRatio, trafficSeries */

/** @type {(seen: Survey, timeline: Timeline) => void} */
function drawDetails(seen, timeline) {
  drawActivity(seen, timeline);
  drawHotKeys(seen.activity);
  drawHotSlots(seen.activity);
  drawSlowLog(seen.slowlog);
  drawDatabases(seen);
  drawDisk(seen.cluster.disk);
}

/** @type {(counts: ActivityCounts) => number} */
const hitRatio = ({ hits, misses }) => hits / (hits + misses);

/** @type {(percentage: number) => string} */
const shareOfReads = (of) => (Number.isNaN(of) ? "no reads" : percent(of / 100));

/** @type {(counts: TrafficCounts) => Pick<Sample, "local" | "egress">} */
const trafficSeries = (counts) => ({
  local: counts.reads ? 100 * Math.max(0, 1 - counts.forwarded_reads / counts.reads) : NaN,
  egress: counts.cross_zone_sent_bytes,
});

/** @type {(seen: Survey, timeline: Timeline) => void} */
function drawActivity({ activity: { total, missing, node_total }, members }, timeline) {
  /**
   * @param {keyof Elements & Series} id
   * @param {string} title
   * @param {typeof count} format
   * @param {number} overall
   * @param {boolean} matters
   */
  const panel = (id, title, format, overall, matters) => {
    const absent = missing.length > 3 ? `${missing.length} nodes` : missing.join(", ");
    const isOwn = id === "local" || id === "egress";
    const label = isOwn ? "this node:" : absent ? `without ${absent}:` : "now:";
    const since = `Since ${isOwn ? "this node" : "the nodes"} started: ${format(overall)}`;
    const note = html("p", { class: "soft" }, since);
    show(id, matters && [...chart(title, timeline, { [id]: label }, format), note]);
  };
  panel("hits", "Hit ratio", shareOfReads, 100 * hitRatio(total), total.hits + total.misses > 0);
  panel("evictions", "Evictions per second", count, total.evictions, total.evictions > 0);
  panel("errors", "Errors per second", count, total.errors, total.errors > 0);
  const { local, egress } = trafficSeries(node_total);
  const hasZones = new Set(members.map(({ zone }) => zone)).size > 1;
  panel("local", "Local reads", shareOfReads, local, hasZones);
  panel("egress", "Bytes per second to other zones", bytes, egress, hasZones);
}

/** @type {(id: keyof Elements, title: string, heads: string[], rows: Content[][]) => void} */
function drawList(id, title, heads, rows) {
  const table = html("table", {}, tableParts(heads, rows));
  const list = html("div", { class: "list", tabindex: 0 }, table);
  show(id, rows.length && [html("h2", {}, title), list]);
}

/** @type {(activity: ActivityReply) => void} */
function drawHotKeys({ hot_keys, hot_key_texts: texts, hot_keys_hidden_because: reason }) {
  if (reason) {
    const excuse = html("p", { class: "soft" }, prose(`Hidden because ${reason}.`));
    return show("hot", html("h2", {}, "Hot keys"), excuse);
  }
  /** @type {(hot: HotKeyStatus, index: number) => Content[]} */
  const row = ({ truncated, database, node, accesses, share }, index) => [
    html("span", { class: "figure" }, percent(share)),
    html("span", { class: "figure" }, count(accesses)),
    [
      html("code", { dir: "ltr" }, texts[index], truncated && "\u2026"),
      html("span", { class: "soft" }, database && ` in database ${database}`, ` on ${node}`),
    ],
  ];
  drawList("hot", "Hot keys", ["Share", "Accesses", "Key"], hot_keys.map(row));
}

/** @type {(activity: ActivityReply) => void} */
function drawHotSlots({ hot_slots }) {
  /** @type {(hot: HotSlotStatus) => Content[]} */
  const row = ({ slot, node, accesses_per_second: rate, share }) => [
    html("span", { class: "figure" }, percent(share)),
    html("span", { class: "figure" }, count(rate)),
    [String(slot), html("span", { class: "soft" }, ` on ${node}`)],
  ];
  drawList("hot-slots", "Hot slots", ["Share", "Accesses/s", "Slot"], hot_slots.map(row));
}

/** @type {(slowlog: SlowEntry[]) => void} */
function drawSlowLog(slowlog) {
  /** @type {(entry: SlowEntry) => Content[]} */
  const row = ({ unix_millis, micros, command, client }) => [
    ago((Date.now() - unix_millis) / 1000),
    html("span", { class: "figure" }, latency(micros)),
    [html("code", {}, command), " ", html("span", { class: "soft" }, client)],
  ];
  drawList("slowlog", "Slow log of this node", ["When", "Took", "Last command"], slowlog.map(row));
}

// Nodes report only the single-slot databases separately.
/** @type {(seen: Survey) => void} */
function drawDatabases({ keys, cluster: { nodes, locator, home, shared_slot: shared } }) {
  /** @param {NodeHealth} node */
  const led = ({ name, databases = [] }) => databases.map((database) => ({ ...database, name }));
  const whole = nodes.flatMap(led).sort((one, other) => one.number - other.number);
  const inOneSlot = sum(whole, (of) => of.keys) + (shared?.keys ?? 0);
  const spread = keys === null ? "unknown" : count(Math.max(0, keys - inOneSlot));
  const rows = whole.map((of) => [`${of.number}`, count(of.keys), bytes(of.bytes), of.name]);
  const listed = locator?.single_slot_databases.join(", ");
  if (shared) rows.unshift([`${listed}`, count(shared.keys), bytes(shared.bytes), shared.leader]);
  if (rows.length) rows.unshift([listed ? "Spread" : "0 to 15", spread, "-", home?.node ?? "all"]);
  drawList("databases", "Databases", ["Number", "Keys (approx.)", "Size", "Led by"], rows);
}

/** @type {(disk: DiskStatus | undefined) => void} */
function drawDisk(disk) {
  if (!disk) return show("disk");
  show("disk", html("h2", {}, "Disk of this node"), html("dl", { class: "facts" }, facts({
    State: badge(disk.state),
    WAL: bytes(disk.log_bytes),
    Free: bytes(disk.free_bytes),
    Directory: html("code", {}, disk.directory),
  })));
}
