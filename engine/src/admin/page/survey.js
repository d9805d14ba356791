// Derives all that the page says about members, slots and events from one reply of the node, so
// that no two panels can disagree.

/* global sum */
/* exported SLOTS, surveyOf */

const SLOTS = 16384;
// The node counts an event's age in whole seconds, so its time differs this much between replies.
const EVENT_JITTER_MILLIS = 2_000;
// Texts of admin/events.rs.
const NO_SLOTS_LEFT = "no slots are left to migrate";
const MEMBER_EVENT =
  /^(.+) (?:is|has) (joining|alive|suspect|dead|leaving|stopping|stopped|left|retired)$/;

/**
 * @param {Replies} replies
 * @param {Survey | null} before
 * @param {number} at in Unix milliseconds
 * @returns {Survey}
 */
function surveyOf({ cluster, overview, ring, activity, slowlog }, before, at) {
  const { health, summary = summaryOf(health), slots: present, slots_served: served } = overview;
  const next = ring.ranges.map((range) => ({ ...range, leader: range.owners[0] }));
  const members = overview.members.filter(({ state }) => state !== "left")
    .map((member) => memberOf(member, cluster, next));
  const events = overview.events.map((event) => timed(event, before?.events ?? [], at));
  // Senders report migrations, and they pause between the steps of one join or leave.
  const isUnsettled = cluster.moves.slots_left > 0 || (served === SLOTS && members.some(changes));
  const latest = events.findIndex(({ text }) => text.includes(" migrat"));
  if (isUnsettled && events[latest]?.text === NO_SLOTS_LEFT) events.splice(latest, 1);
  // Only leaders count keys.
  const keys = served === SLOTS ? sum(cluster.nodes, (node) => node.keys) : null;
  return {
    cluster, health, summary, members, served, keys, ring, present, next, events, activity, slowlog,
  };
}

/** @type {(health: Verdict) => Summary} */
function summaryOf({ state, findings }) {
  const details = findings.map(({ text }) => text);
  return { headline: state === "OK" ? "every key is served" : details.shift() ?? "", details };
}

/** @type {(member: Member) => boolean} */
const changes = ({ state, node }) =>
  state === "joining" || state === "leaving" || node?.ready === false;

/** @type {(member: MemberStatus, cluster: ClusterReply, next: SlotRangeStatus[]) => Member} */
function memberOf(member, cluster, next) {
  const { name, state, stopping, retired } = member;
  const node = cluster.nodes.find((one) => one.name === name);
  const isSilent = ["suspect", "dead", "stopped"].includes(state);
  const assigned = next.filter(({ leader }) => leader === name);
  return {
    ...member,
    node,
    held: node && cluster.held?.[name],
    word: retired ? "retired" : stopping ? "stopping" : state,
    note: noteOn(member, node, cluster),
    isUp: !isSilent && !cluster.unreachable?.includes(name),
    slotsAssigned: sum(assigned, ({ first, last }) => last - first + 1),
  };
}

// What the findings say about a member, and its state does not.
/** @type {(member: MemberStatus, node: NodeHealth | undefined, of: ClusterReply) => string} */
function noteOn({ name, state, joining, restarted }, node, cluster) {
  if (cluster.links_down?.some(({ from, to }) => name === from || name === to)) return "link down";
  if (cluster.unreachable?.includes(name)) return "does not answer";
  if (node?.loading) return "replays its WAL";
  if (node?.stalled) return "stalled";
  if (node?.disk_trouble) return `disk ${node.disk_trouble}`;
  if (state !== "alive") return "";
  if (restarted) return "catching up";
  if (joining) return "joining";
  return node?.ready ? "" : "not ready";
}

/** @type {(event: ClusterEvent, known: TimedEvent[], now: number) => TimedEvent} */
function timed({ seconds_ago, text }, known, now) {
  const at = now - 1000 * seconds_ago;
  const same = known.find((it) => it.text === text && Math.abs(it.at - at) < EVENT_JITTER_MILLIS);
  const [, member, state] = text.replace(" restarted and ", " ").match(MEMBER_EVENT) ?? [];
  return { seconds_ago, text, member, state, at: same?.at ?? at };
}
