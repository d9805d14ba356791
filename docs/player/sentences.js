// A sentence for each message and each change of state. The sentences are made from the trace, so
// they also fit a reader's own scenario and a run with a bug.
"use strict";
/* exported changeSentences, count, messageSentence, printSentence, rebalancedSentence,
   splitKey, startSentence, suspicionSentences, waitSentence */

/** @param {string[]} names */
const list = (names) =>
  names.length < 2 ? names.join("") : `${names.slice(0, -1).join(", ")} and ${names.at(-1)}`;

/** @param {string} letters @param {string} node */
const count = (letters, node) => letters.split(node).length - 1;

/** The form of a verb that fits one node or several. @param {string} who @param {string} verb */
const does = (who, verb) => `${who} ${verb}${who.includes(" and ") ? "" : "s"}`;

/** A node that restarts without a disk is a new member with the old name. */
function listVoters(/** @type {string} */ voters) {
  return list([...new Set(voters.split(","))].map((it) =>
    count(voters, it) > 1 ? `the old ${it}, the new ${it}` : it));
}

/** @typedef {[RegExp, (sending: Sending, ...groups: string[]) => string]} Pattern */

/** @type {Pattern[]} */
const GOSSIP = [
  [/^ping$/, (it) => `${it.from} pings ${it.to}.`],
  [/^ack$/, (it) => `${it.from} answers the ping of ${it.to}.`],
  [/^ping-req (.)/, (it, target) =>
    `${it.from} has no answer from ${target}. Only their link may be broken, so ${it.from} asks
    ${it.to} to ping ${target} too.`],
  [/^nack$/, (it) =>
    `${it.from} tells ${it.to} that it has pinged the silent node too, and got no answer.`],
];

/** @type {Pattern[]} */
const REPLICATION = [
  [/^Request (.*)/, (it, command) =>
    `${it.from} does not lead ${it.slot}, so it forwards ${command} to ${it.to}.`],
  [/^Redirect leader=(.)/, (it, leader) => `${it.from} tells ${it.to} to ask ${leader} instead.`],
  [/^Append \S+ voters=(\S+) learners=(\S+)$/, (it, _, learners) =>
    `${it.from} tells ${it.to} that ${learners} is now a learner. A learner receives the slot's
    data, but does not count toward a majority.`],
  [/^Append \S+ voters=(\S+)$/, (it, voters) =>
    `${it.from} tells ${it.to} that the replicas with a vote are now ${listVoters(voters)}.
    Only one voter changes at a time, so an old and a new majority always share a node.`],
  [/^Append \S+ \(no-op\)$/, (it) =>
    `The new leader ${it.from} sends ${it.to} an empty change, to commit all earlier changes.`],
  [/^Append \(nothing after (\S+)\)/, (it, version) =>
    `${it.from} asks ${it.to} to confirm version ${version}.`],
  [/^Append (\S+) (.*)/, (it, version, change) =>
    `The leader ${it.from} has made the change ${change} in its own memory, and sends it to ${it.to}
    as version ${version}.`],
  [/^Ack (\d\S*)/, (it, version) =>
    `${does(it.from, "confirm")} version ${version}. A change is committed once the leader knows
    that a majority has it.`],
  [/^SnapshotStart/, (it) =>
    `${it.from} begins to send ${it.to} a copy of ${it.slot}, called a snapshot.`],
  [/^SnapshotChunk (.*)/, (it, keys) => `The snapshot carries the keys to ${it.to}: ${keys}.`],
  [/^SnapshotEnd (\S+)/, (it, version) =>
    `The snapshot ends. Once ${it.to} has installed it, ${it.to} has version ${version}.`],
  [/^Dismiss/, (it) =>
    `${it.to} is no longer needed for ${it.slot}, so ${it.from} tells it to delete its replica.`],
  [/^TimeoutNow/, (it) =>
    `${it.from} hands the leadership over. It has stopped serving, and tells ${it.to} to start an
    election at once.`],
];

/** @type {Pattern[]} */
const ELECTIONS = [
  [/^Heartbeat/, (it) => `The leader ${it.from} sends ${it.to} a heartbeat, to renew its lease.`],
  [/^Grant/, (it) =>
    `${does(it.from, "promise")} to elect no other leader for 1 s. ${it.to} relies on that for only
    0.9 s, so its lease always ends before the promise does.`],
  [/^RequestPreVote/, (it) =>
    `${it.from} no longer hears from the leader, and its promise not to elect another has expired.
    It asks ${it.to} whether it would get a vote.`],
  [/^PreVote/, (it) => `${it.from} would vote for ${it.to}, since no promise forbids that.`],
  [/^RequestVote term=(\d+) last=(\S+)/, (it, term, last) =>
    `${it.from} starts term ${term}, votes for itself, and asks ${it.to} for a vote. Its version
    ${last} shows whether it is up to date.`],
  [/^Vote term=(\d+)/, (it, term) => `${does(it.from, "vote")} for ${it.to} in term ${term}.`],
  [/^RequestPermit/, (it) => `${it.from} asks ${it.to} for a permit to answer reads itself.`],
  [/^Permit (\S+)/, (it, version) =>
    `${it.from} gives ${it.to} a permit: a promise to commit nothing after version ${version}
    without ${it.to}.`],
  [/^RevokePermit/, (it) => `${it.from} has a new change, and asks ${it.to} for the permit back.`],
  [/^ReturnPermit/, (it) => `${it.from} returns its permit to ${it.to}.`],
];

/** What a leader confirms for each step of a transaction. @type {Record<string, string>} */
const OUTCOMES = {
  check: "the intent is on disk",
  decide: "the decision is stored",
  install: "the write is applied, and the key is unlocked",
  apply: "the intent is deleted",
  forget: "the decision is deleted",
};

/** @type {Pattern[]} */
const TRANSACTIONS = [
  [/^run (.*)/, (it, command) =>
    `${it.from} asks ${it.to} to lock the key and to run ${command}, but to keep the write aside.`],
  [/^(stage|prepare)/, (it) =>
    `${it.from} asks ${it.to} to replicate the pending write as an intent, which survives a crash.
    The keys themselves do not change yet.`],
  [/^check/, (it) =>
    `${it.from} asks ${it.to} to confirm that the intent is on disk. The client need not
    wait for that, as for any other write, but no key may change before.`],
  [/^(decide|commit)/, (it) =>
    `${it.from} tells ${it.to} to record that the transaction has committed, to apply its write,
    and to unlock.`],
  [/^install/, (it) => `${it.from} tells ${it.to} to apply its write, and to unlock.`],
  [/^apply/, (it) =>
    `${it.from} tells ${it.to} that the decision is safe, so ${it.to} can finish its part and delete
    its intent.`],
  [/^forget/, (it) => `No slot needs the decision any more, so ${it.to} may delete it.`],
  [/^Reply WROTE$/, (it) => it.asked.startsWith("run")
    ? `${does(it.from, "report")} that the key is locked, and that the write is computed.`
    : `${does(it.from, "report")} that the write is replicated. Once all slots have their intents,
    the transaction has committed: any node that finds them all can finish it.`],
  [/^Reply DONE$/, (it) =>
    `${does(it.from, "confirm")} to ${it.to} that ${OUTCOMES[it.asked] ?? "the step is done"}.`],
];

/** @type {Pattern[]} */
const OTHERS = [
  [/^CancelRequest/, (it) =>
    `${it.from} does not repeat the command. It asks ${it.to}, which has just won an election, to
    cancel the command in case it has not been executed.`],
  [/^Reply (\(error\) \w+|.*)/, (it, reply) => `${it.from} returns ${reply} to ${it.to}.`],
  [/^WAL block/, (it) => `${it.from} appends to its WAL. The disk has not stored that yet.`],
  [/^fsync done/, () => "The fsync has finished, so the disk has stored the change."],
  [/^batch/, (it) => `${it.from} passes requests or replies to ${it.to} through a queue.`],
];

const PATTERNS = [...GOSSIP, ...REPLICATION, ...ELECTIONS, ...TRANSACTIONS, ...OTHERS];

/** @param {Sending} sending @param {string} text */
function replySentence({ from, key, slot, asked }, text) {
  const replica = key?.replicas[from];
  const lacksLease = replica?.role === "leader" && replica.lease === "expired";
  if (text.startsWith("(error) UNKNOWN")) {
    return `${from} answers UNKNOWN: the write may or may not have happened. ${from} cannot tell
      whether the write was lost or only its confirmation.`;
  }
  if (text === "(connection closed)") {
    return `The connection to ${from} closes without a reply, so the client cannot tell whether its
      command was executed.`;
  }
  if (text.startsWith("(error) CLUSTERDOWN")) {
    const cause = lacksLease
      ? `Without a lease, ${from} cannot rule out that another leader has accepted a newer value.`
      : `${from} reaches no leader of ${slot}.`;
    return `${cause} So it answers with the error CLUSTERDOWN, and not with a value that may be
      out of date.`;
  }
  const value = text === "(nil)" ? "(nil), which means that the key does not exist" : text;
  const answers = asked ? `answers ${asked} with` : "sends its client";
  return `${from} ${answers} ${value}${lacksLease ? ", although it has no lease" : ""}.`;
}

/**
 * @param {Message[]} messages equal, except for their ends and keys
 * @param {State} state @param {string} asked what the receiver has last sent to the sender
 */
function messageSentence(messages, state, asked) {
  /** @param {(message: Message) => string} side */
  const all = (side) => list([...new Set(messages.map(side))].sort());
  const { to, blocked } = messages[0];
  const { name, text } = splitKey(messages[0]);
  const key = state.keys.length === 1 ? state.keys[0] : state.keys.find((it) => it.name === name);
  const slot = key ? `the slot of ${key.name}` : "the slot";
  const sending = { from: all((it) => it.from), to: all((it) => it.to), key, slot, asked };
  if (sending.from === "client") return `A client sends ${messages[0].text} to ${sending.to}.`;
  if (to === "client") return replySentence(sending, messages[0].text);
  const [pattern, sentence] = PATTERNS.find(([it]) => it.test(text)) ?? [];
  const said = sentence?.(sending, ...(pattern?.exec(text) ?? []).slice(1));
  const cause = state.nodes[to]?.runs ? "the link is cut" : `${to} is down`;
  const loss = blocked ? ` Nothing arrives, because ${cause}.` : "";
  return (said ?? `${sending.from} sends this to ${sending.to}: ${text}.`) + loss;
}

/** With several watched keys, a message's text begins with its key. @param {Message} message */
function splitKey({ text }) {
  const [, name, rest] = /^\[(.*?)\] (.*)/.exec(text) ?? [];
  return { name, text: rest ?? text };
}

/** @param {State} state */
function startSentence(state) {
  const names = Object.keys(state.nodes);
  const who = names.length === 1 ? "The node A has" : `The nodes ${list(names)} have`;
  return `${who} formed a cluster with ${state.primaries.length} slots. Press Play, or Step.`;
}

/** @param {string} view what the scenario prints @param {State} state */
function printSentence(view, state) {
  if (view === "ring") {
    const nodes = Object.keys(state.nodes)
      .filter((it) => it in state.held || state.primaries.includes(it));
    const shares = nodes.map((it) => `${it} ${count(state.primaries, it)}`);
    return `The ring gives each node this many slots to lead: ${shares.join(", ")}.`;
  }
  if (view !== "owners") return `The tables show the ${view}.`;
  return state.keys.map(({ name, slot, owners }) =>
    `The key ${name} is in slot ${slot}. The ring puts its replicas on ${list(owners)}, with
    ${owners[0]} as the leader.`).join(" ");
}

/** @param {number} micros @param {State} state @param {string[]} waiting nodes that owe a reply */
function waitSentence(micros, state, waiting) {
  const holds = waiting.filter((node) => state.nodes[node].runs).map((node) => {
    const replicas = state.keys.map((key) => key.replicas[node]);
    const led = replicas.find((it) => it?.role === "leader");
    if (led && !led.committed) return `${node} holds its reply until the write is committed.`;
    if (led?.lease === "expired") return `${node} holds the request, and waits for a lease.`;
    return `The client of ${node} is still waiting.`;
  });
  const span = micros < 1e5 ? `${Math.round(micros / 1e3)} ms` : `${(micros / 1e6).toFixed(1)} s`;
  return [`${span} pass.`, ...holds].join(" ");
}

/** @param {State} state */
function suspicionSentences({ views }) {
  return Object.keys(views[Object.keys(views)[0]] ?? {}).flatMap((member) => {
    const nodes = Object.keys(views).filter((node) => views[node][member]?.state === "suspect");
    return nodes.length > 0 ? [` ${does(list(nodes), "suspect")} ${member} all the while.`] : [];
  });
}

/** @param {State} before the state before the slots moved @param {State} after */
function rebalancedSentence(before, after) {
  /** @param {number} sign @param {string} verb */
  const changes = (sign, verb) => Object.entries(after.held).flatMap(([node, held]) => {
    const change = sign * (held - (before.held[node] ?? 0));
    return change > 0 ? [`${node} has ${verb} ${change}`] : [];
  });
  const all = [...changes(1, "received"), ...changes(-1, "deleted")];
  const copies = all.length > 0 ? ` A slot has several replicas, so more of those
    move: ${list(all)}.` : "";
  return `The slots have moved, and every slot has the leader that the ring wants.${copies}`;
}

/** @param {State} before @param {State} after @param {string} verb of the scenario's line */
function nodeChanges(before, after, verb) {
  return Object.entries(after.nodes).flatMap(([name, node]) => {
    const old = before.nodes[name];
    if (!old) return [`${name} starts without any data, and asks a node to let it join.`];
    if (node.starts > old.starts) return [`${name} starts again.`];
    if (node.runs || !old.runs) return [];
    if (verb === "power-cut") return [`${name} loses its power, and all that is only in memory.`];
    return [verb === "kill" ? `${name} crashes, and tells nobody.` : `${name} stops.`];
  });
}

/** @param {State} before @param {State} after */
function linkChanges(before, after) {
  if (after.cuts.length < before.cuts.length) return ["All links work again."];
  const cut = after.cuts.filter((link) => !before.cuts.includes(link));
  const running = cut.filter((link) => [...link].every((node) => after.nodes[node]));
  const links = running.map(([one, other]) => `between ${one} and ${other}`);
  return links.length > 0 ? [`The network is cut ${list(links)}. No node is told of that.`] : [];
}

/** @param {State} before @param {State} after */
function viewChanges(before, after) {
  return Object.entries(after.views).flatMap(([node, view]) =>
    Object.entries(view).flatMap(([member, { state, incarnation }]) => {
      const old = before.views[node]?.[member];
      if (member === node && old && incarnation > old.incarnation) {
        return [`${node} announces itself again with incarnation ${incarnation}, which replaces all
          older news about ${node}, such as a suspicion.`];
      }
      if (member === node || old?.state === state) return [];
      if (!old) return [`${node} learns of ${member}.`];
      if (state === "suspect") {
        const isFirst = Object.values(before.views).every((it) => it[member]?.state !== state);
        return [isFirst
          ? `${node} has got no answer from ${member}, and now suspects that it has failed.`
          : `The suspicion of ${member} spreads by gossip, and ${node} now shares it.`];
      }
      if (state === "dead") {
        return [`${member} has not refuted the suspicion in time, so ${node} takes it for dead.`];
      }
      if (state === "alive" && old.state === "suspect") {
        return [`${node} hears that ${member} is alive with incarnation ${incarnation}. Only
          ${member} can raise that number, so the suspicion is refuted.`];
      }
      return [`${node} now sees ${member} as ${state}.`];
    }));
}

/** @param {State} before @param {State} after */
function leaseChanges(before, after) {
  return after.keys.flatMap(({ name, replicas }) => {
    const olds = before.keys.find((it) => it.name === name)?.replicas;
    return Object.entries(olds ? replicas : {}).flatMap(([node, { lease, term }]) => {
      const old = olds?.[node]?.lease ?? null;
      if (lease === "expired" && old !== null && old !== "expired") {
        return [`The lease of ${node} expires, because no follower has renewed its promise.
          The followers may soon elect another leader, and ${node} would not hear of it.`];
      }
      const isNew = lease !== null && lease !== "expired" && (old === null || old === "expired");
      return isNew ? [`${node} now leads the slot of ${name} in term ${term}, with a lease.`] : [];
    });
  });
}

/** @param {State} before @param {State} after */
function ringChanges(before, after) {
  const moves = [...after.primaries]
    .map((node, slot) => [before.primaries[slot], node])
    .filter(([from, to]) => from !== to);
  if (moves.length === 0) return [];
  const among = moves.filter(([from, to]) =>
    after.primaries.includes(from) && before.primaries.includes(to));
  const total = after.primaries.length;
  return [`Gossip spreads the new list of members, and each node computes the ring again. The ring
    gives ${moves.length} of the ${total} slots another leader, and ${among.length || "none"} of
    those go from one old node to another. The other ${total - moves.length} keep their leader.`];
}

/**
 * @param {State} before @param {State} after
 * @param {string} verb of the scenario's line @param {boolean} showsMembers
 */
function changeSentences(before, after, verb, showsMembers) {
  return [
    ...nodeChanges(before, after, verb),
    ...linkChanges(before, after),
    ...(showsMembers ? viewChanges(before, after) : []),
    ...leaseChanges(before, after),
    ...ringChanges(before, after),
  ];
}
