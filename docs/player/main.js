// Loads a story or a reader's trace, and moves through its steps.
"use strict";
/* global byId, captionAt, drawPanels, drawStage, html, momentAt, stepsOf */
/* exported addTrace */

const MESSAGE_MILLIS = 700;
const PAUSE_MILLIS = 1800;
/** After a step's animation, playing waits this long for each character of new text. */
const READING_MILLIS = 40;
const TRACE_BYTES_MAX = 16 << 20;

const stories = [...document.querySelectorAll("a")].filter((link) => link.dataset.bug);
/** By story: the correct run, and the run with the bug. @type {Map<string, Trace[]>} */
const traces = new Map();

const player = {
  /** @type {string[]} */ source: [],
  /** @type {Step[]} */ steps: [],
  index: 0,
  /** The first step at which the run with the bug differs from the correct one. */
  divergence: -1,
  isPlaying: false,
  animation: 0,
};

/** Each file in traces/ calls this. @param {string} story @param {Trace} trace */
function addTrace(story, trace) {
  const runs = traces.get(story) ?? [];
  runs[trace.bug ? 1 : 0] = trace;
  traces.set(story, runs);
}

/** @param {number} progress of the current step, from 0 to 1 */
function draw(progress) {
  const { steps, index } = player;
  const [first, previous, last] = [0, Math.max(0, index - 1), steps.length - 1]
    .map((it) => momentAt(steps[it], 1).state);
  const [step, names] = [steps[index], Object.keys(last.nodes)];
  const moment = momentAt(step, progress);
  const frame = { ...moment, step, progress, names, before: previous, initial: first };
  drawStage(frame);
  drawPanels(frame);
  byId("clock").value = `${(moment.micros / 1e6).toFixed(3)} s, step ${index + 1}/${steps.length}`;
}

/** Shows the current step's text, and returns the length of what is new. */
function narrate() {
  const { steps, index, source, divergence } = player;
  const { sentence, line, tone } = steps[index];
  const caption = captionAt(source, line);
  const isCaptionNew = byId("caption").textContent !== caption;
  if (isCaptionNew) byId("caption").textContent = caption;
  const mark = index === divergence ? [html("b", { class: "bad" }, "The bug shows here. ")] : [];
  byId("sentence").replaceChildren(...mark, html("span", { class: tone ?? "" }, sentence));
  byId("slider").value = `${index + 1}`;
  byId("back").disabled = index === 0;
  byId("forward").disabled = index === steps.length - 1;
  for (const [id, current] of Object.entries({ steps: index, source: line - 1 })) {
    [...byId(id).children].forEach((it, at) => it.classList.toggle("current", at === current));
  }
  return sentence.length + (isCaptionNew ? caption.length : 0);
}

/** @param {boolean} isPlaying */
function setPlaying(isPlaying) {
  player.isPlaying = isPlaying;
  byId("play").textContent = isPlaying ? "Pause" : "Play";
}

/** @param {number} index @param {boolean} animates */
function goTo(index, animates) {
  cancelAnimationFrame(player.animation);
  player.index = Math.max(0, Math.min(index, player.steps.length - 1));
  if (player.index === player.steps.length - 1) setPlaying(false);
  const { moments, messages } = player.steps[player.index];
  const moves = animates && !matchMedia("(prefers-reduced-motion: reduce)").matches;
  const millis = moments.length > 1 ? PAUSE_MILLIS : messages.length && MESSAGE_MILLIS;
  const readingMillis = MESSAGE_MILLIS + narrate() * READING_MILLIS;
  const began = performance.now();
  let progress = 0;
  const tick = () => {
    const elapsed = (performance.now() - began) * Number(byId("speed").value);
    if (progress < 1) draw((progress = moves && millis ? Math.min(1, elapsed / millis) : 1));
    if (player.isPlaying && elapsed > Math.max(millis, readingMillis)) {
      goTo(player.index + 1, true);
    } else if (player.isPlaying || progress < 1) {
      player.animation = requestAnimationFrame(tick);
    }
  };
  tick();
}

/** @param {number} index @param {boolean} animates */
function stopAt(index, animates = false) {
  setPlaying(false);
  goTo(index, animates);
}

/** @param {Trace} trace @param {Step[]} steps @param {HTMLElement} [link] of its story */
function showTrace(trace, steps, link) {
  Object.assign(player, { source: trace.source, steps });
  for (const it of stories) it.setAttribute("aria-current", `${it === link}`);
  byId("problem").textContent = "";
  byId("bug-switch").hidden = byId("chapter").hidden = !link;
  byId("chapter").textContent =
    `The tour shows the code behind this story, in docs/tour/${link?.dataset.chapter}.md.`;
  byId("bug-card").hidden = !trace.bug;
  byId("bug-text").textContent = link?.dataset.bug ?? "";
  byId("bug-file").textContent = `The edit in ${trace.bug?.file}`;
  byId("bug-diff").textContent = trace.bug?.diff ?? "";
  byId("slider").max = `${steps.length}`;
  byId("source").replaceChildren(...trace.source.map((line) => html("div", {}, line)));
  byId("steps").replaceChildren(...steps.map(({ sentence }, index) => {
    const button = html("button", {}, sentence);
    button.onclick = () => {
      stopAt(index, true);
      byId("narration").scrollIntoView({ block: "nearest" });
    };
    return html("li", {}, button);
  }));
  document.querySelector("main")?.removeAttribute("hidden");
}

/** Shows the story that the address names. @param {number} index the step to keep, if it can */
function showStory(index) {
  const link = stories.find((it) => `#${it.id}` === location.hash) ?? stories[0];
  const runs = traces.get(link.id) ?? [];
  const [correct, broken] = runs.map((trace) => stepsOf(trace, link.dataset));
  const divergence = broken.findIndex((step, at) => step.sentence !== correct[at]?.sentence);
  const hasBug = byId("bug").checked;
  showTrace(runs[Number(hasBug)], hasBug ? broken : correct, link);
  player.divergence = hasBug ? divergence : -1;
  stopAt(Math.min(index, divergence));
}

/** @param {File | undefined} file */
async function showFile(file) {
  if (!file) return;
  try {
    if (file.size > TRACE_BYTES_MAX) throw new Error("It has over 16 MiB; shorten the scenario.");
    const trace = JSON.parse(await file.text());
    if (trace?.format !== 1) throw new Error("It is not a trace of this player's format.");
    showTrace(trace, stepsOf(trace, {}));
    player.divergence = -1;
    history.replaceState(null, "", "#own");
    stopAt(0);
  } catch (error) {
    byId("problem").textContent = `${file.name} cannot be played. Write a trace with \`python3 -m
      tests.tour run my.scenario --trace my.json\`, and open my.json. (${error})`;
  }
  byId("file").value = "";
  scrollTo(0, 0);
}

function listen() {
  byId("play").onclick = () => {
    if (player.isPlaying) return stopAt(player.index);
    setPlaying(true);
    goTo((player.index + 1) % player.steps.length, true);
  };
  byId("back").onclick = () => stopAt(player.index - 1);
  byId("forward").onclick = () => stopAt(player.index + 1, true);
  byId("slider").oninput = () => stopAt(Number(byId("slider").value) - 1);
  byId("bug").onchange = () => showStory(player.index);
  byId("file").onchange = () => showFile(byId("file").files?.[0]);
  onhashchange = () => {
    byId("bug").checked = false;
    showStory(0);
    scrollTo(0, 0);
  };
  onkeydown = ({ key, altKey, target }) => {
    if (altKey || target === byId("slider") || target === byId("speed")) return;
    if (key === "ArrowLeft") byId("back").click();
    if (key === "ArrowRight") byId("forward").click();
  };
}

/** @param {string} name */
const loadTrace = (name) => new Promise((onload, reject) => {
  const onerror = () => reject(new Error(`traces/${name}.js is missing beside this page.`));
  document.body.append(Object.assign(html("script", { src: `traces/${name}.js` }), {
    onload, onerror,
  }));
});

Promise.all(stories.flatMap(({ id }) => [id, `${id}-bug`]).map(loadTrace)).then(
  () => {
    listen();
    showStory(0);
  },
  (error) => (byId("problem").textContent = error.message),
);
