// Divides a trace into steps, each of which has one sentence.
"use strict";
/* global changeSentences, messageSentence, printSentence, rebalancedSentence, splitKey,
   startSentence, suspicionSentences, waitSentence */
/* exported captionAt, momentAt, stepsOf */

/** A shorter time between two steps gets no step of its own. */
const PAUSE_MICROS_MIN = 250_000;
/** The same while slots move, which takes only a moment when they are nearly empty. */
const MOVING_MICROS_MIN = 10_000;
/** Equal messages that are sent within this time share a step. */
const TOGETHER_MICROS_MAX = 500;

class StepList {
  /** @type {Step[]} */
  steps = [];
  /** The states since the last step began. @type {Moment[]} */
  moments = [];
  /** @type {(Line & {micros: number})[]} */
  lines = [];
  /** The nodes that owe their client a reply. @type {Set<string>} */
  waiting = new Set();
  /** The last message from one party to another. @type {Map<string, string>} */
  sent = new Map();
  showsMembers = false;
  /** The state at which the ring changed, until the slots have moved. @type {State | undefined} */
  unbalanced;
  isMoving = false;

  get state() {
    return this.moments[this.moments.length - 1].state;
  }

  get line() {
    return this.lines[this.lines.length - 1];
  }

  /** @param {number} micros @param {string} sentence @param {Partial<Step>} more */
  add(micros, sentence, more = {}) {
    this.addPause(micros);
    this.moments = [{ micros, state: this.state }];
    const moments = [...this.moments];
    this.steps.push({ sentence, line: this.line.number, messages: [], moments, ...more });
  }

  /** @param {number} end */
  addPause(end) {
    const begin = this.moments[0].micros;
    const moments = this.moments.filter((it) => it.micros < end);
    const shortest = this.isMoving ? MOVING_MICROS_MIN : PAUSE_MICROS_MIN;
    if (this.steps.length === 0 || end - begin < shortest) return;
    const { state } = moments[moments.length - 1];
    const line = this.lines.filter((it) => it.micros < (begin + end) / 2).at(-1)?.number ?? 1;
    let sentence = waitSentence(end - begin, state, [...this.waiting]);
    if (this.showsMembers) sentence += suspicionSentences(state).join("");
    if (this.unbalanced) {
      sentence += this.isMoving
        ? " Meanwhile more slots move."
        : " Nothing moves yet, in case more nodes are about to come or go.";
    }
    moments.push({ micros: end, state });
    this.steps.push({ sentence, line, messages: [], moments });
  }

  /** @param {number} micros @param {Line} line */
  onLine(micros, line) {
    this.lines.push({ ...line, micros });
    const [verb, ...words] = line.text.toLowerCase().split(" ");
    if (verb === "show") this.showsMembers = words.includes("members");
    if (verb === "print") this.add(micros, printSentence(words[0], this.state));
    if (verb === "leave") {
      const names = words.join(" and ").toUpperCase();
      this.add(micros, `The operator tells ${names} to hand over all slots, and to leave.`);
    }
  }

  /** @param {number} micros @param {Message} message */
  onMessage(micros, message) {
    const last = this.steps[this.steps.length - 1];
    const messages = [...last.messages, message];
    const asked = this.sent.get(`${message.to} ${message.from}`) ?? "";
    this.sent.set(`${message.from} ${message.to}`, splitKey(message).text);
    const isTogether = micros - last.moments[0].micros <= TOGETHER_MICROS_MAX;
    if (last.messages.length > 0 && isTogether && shareStep(messages)) {
      this.moments = [{ micros, state: this.state }];
      const sentence = messageSentence(messages, this.state, asked);
      Object.assign(last, { messages, sentence, moments: [...this.moments] });
    } else {
      const sentence = messageSentence([message], this.state, asked);
      const again = sentence === last.sentence ? "Another try: " : "";
      this.add(micros, again + sentence, { messages: [message] });
    }
    if (message.from === "client") this.waiting.add(message.to);
    if (message.to === "client") this.waiting.delete(message.from);
  }

  /** @param {number} micros @param {Partial<State>} change @param {boolean} isLastMove */
  onState(micros, change, isLastMove) {
    const before = this.moments.at(-1)?.state;
    const state = /** @type {State} */ ({ ...before, ...change });
    if (before && hasPartialRing(before, state)) state.primaries = before.primaries;
    this.moments.push({ micros, state });
    if (!before) return this.add(micros, startSentence(state));
    if (this.steps.length === 1 && micros === 0 && before.keys.length === 0) {
      // The first picture already shows the keys of the `watch` that follows `start`.
      this.steps[0].moments[0] = { micros, state: { ...before, keys: state.keys } };
    }
    const verb = this.line.text.toLowerCase().split(" ")[0];
    for (const sentence of changeSentences(before, state, verb, this.showsMembers)) {
      this.add(micros, sentence);
    }
    this.followRebalancing(micros, before, isLastMove);
  }

  /** @param {number} micros @param {State} before @param {boolean} isLastMove */
  followRebalancing(micros, before, isLastMove) {
    const { primaries, leaders, held } = this.state;
    if (primaries !== before.primaries) {
      this.unbalanced ??= before;
    } else if (this.unbalanced && !this.isMoving && held !== before.held) {
      this.add(micros, "Many slots are now being copied to their new owners, and stay in use.");
      this.isMoving = true;
    }
    if (this.unbalanced && isLastMove && leaders === primaries) {
      this.add(micros, rebalancedSentence(this.unbalanced, this.state));
      [this.unbalanced, this.isMoving] = [undefined, false];
    }
  }
}

/**
 * A trace has the ring of the first running node. After a restart, that ring lacks members for a
 * moment, although no member has left.
 * @param {State} before @param {State} after
 */
function hasPartialRing(before, { primaries, views }) {
  const members = Object.entries(Object.values(views)[0] ?? {});
  return primaries.includes("-") || members.some(([name, { state }]) =>
    state === "joining" && before.primaries.includes(name) && !primaries.includes(name));
}

/** Whether these are equal messages from one node or to one node. @param {Message[]} messages */
function shareStep(messages) {
  /** @param {(message: Message) => unknown} part */
  const distinct = (part) => new Set(messages.map(part)).size;
  const ends = [distinct((it) => it.from), distinct((it) => it.to)];
  const isEqual = distinct((it) => `${it.blocked} ${splitKey(it).text}`) === 1;
  const hasClient = messages.some((it) => it.from === "client" || it.to === "client");
  return isEqual && !hasClient && ends.includes(1) && ends.includes(messages.length);
}

/** Whether replicas move after an event, before the ring changes. @param {TraceEvent[]} later */
function movesFollow(later) {
  const next = later.find(({ state }) => state?.held || state?.primaries || state?.nodes)?.state;
  return Boolean(next && !next.primaries && !next.nodes);
}

/** @param {Trace} trace @param {{lesson?: string, damage?: string}} story its two endings */
function stepsOf({ events, failure }, { lesson, damage }) {
  const list = new StepList();
  events.forEach(({ micros, line, message, state }, index) => {
    if (line) list.onLine(micros, line);
    if (message) list.onMessage(micros, message);
    if (state) {
      const hasRing = Boolean(state.held ?? state.leaders);
      list.onState(micros, state, hasRing && !movesFollow(events.slice(index + 1)));
    }
  });
  const end = events[events.length - 1].micros;
  if (failure) {
    const cause = `Line ${failure.line} of the scenario has failed: ${failure.cause}.`;
    list.add(end, `The end. ${damage ?? cause}`, { tone: "bad" });
  } else {
    list.add(end, `The end. ${lesson ?? "Every expectation has held."}`, { tone: "good" });
  }
  return list.steps;
}

/** The time and the state when a part of a step has been played. */
function momentAt(/** @type {Step} */ { moments }, /** @type {number} */ progress) {
  const [begin, end] = [moments[0].micros, moments[moments.length - 1].micros];
  const micros = begin + (end - begin) * progress;
  const { state } = moments.filter((it) => it.micros <= micros).at(-1) ?? moments[0];
  return { micros, state };
}

/** The last block of comments before a line. @param {string[]} source @param {number} line */
function captionAt(source, line) {
  const comments = source.slice(0, line).map((it) => /^\s*#(.*)/.exec(it)?.[1] ?? "\n");
  return comments.join("").trim().split("\n").at(-1) ?? "";
}
