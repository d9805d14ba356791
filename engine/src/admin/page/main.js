// The page's entry point: polls the node's admin API once a second, and handles operator actions.

/* global assignColours, byId, drawDetails, drawEvents, drawHealth, drawLoad, drawLocated,
   drawMembers, drawMoves, drawVerdict, hitRatio, latestOf, prose, ringPicture, show, sum,
   surveyOf, trafficSeries */

const ASK_EVERY_MILLIS = 1_000;
const PATIENCE_MILLIS = 5_000;
const HISTORY_MILLIS = 300_000;

// The latest replies, the load history, the selected member, and the key that was looked up.
/** @type {PageState} */
const page = { seen: null, samples: [], chosen: null, located: null };

class HttpError extends Error {
  /**
   * @param {number} status
   * @param {Problem} problem
   */
  constructor(status, { detail = `Status ${status}` }) {
    super(detail);
    this.status = status;
  }
}

/**
 * Paths are relative, so that a proxy may put the page under any prefix.
 * @template {keyof AdminApi} Path
 * @param {Path} path
 * @returns {Promise<AdminApi[Path]>}
 */
async function ask(path, method = "GET") {
  const token = sessionStorage.getItem("token");
  const authorization = (method !== "GET" && typedLogin()) || (token && `Bearer ${token}`);
  /** @type {Record<string, string>} */
  const headers = authorization ? { authorization } : {};
  const signal = AbortSignal.timeout(PATIENCE_MILLIS);
  const answer = await fetch(`v1/${path}`, { method, headers, signal }).catch(() => {
    throw new Error("This node does not answer");
  });
  if (answer.ok) return answer.json();
  throw new HttpError(answer.status, await answer.json().catch(() => ({})));
}

/** @type {() => Promise<Replies>} */
async function askForAll() {
  const [cluster, slowlog, activity] = await Promise.all([
    ask("cluster?overview=true"),
    ask("node/slowlog"),
    ask("cluster/activity"),
  ]);
  const { overview } = cluster;
  // The ring is large and rarely changes, so it is fetched only when its digest or a leader
  // differs: the digest does not cover leaders that follow load or health.
  const hasSameLeaders = JSON.stringify(page.seen?.present) === JSON.stringify(overview.slots);
  const known = hasSameLeaders ? page.seen?.ring : undefined;
  const ring = known?.digest === cluster.ring_digest ? known : await ask("cluster/ring");
  return { cluster, overview, ring, slowlog, activity };
}

/** @type {(replies: Replies) => Survey} */
function remember(replies) {
  const at = Date.now();
  const seen = surveyOf(replies, page.seen, at);
  const loads = seen.cluster.nodes.flatMap(({ load }) => load ?? []);
  /** @type {(field: keyof NodeLoad) => number} */
  const worst = (field) => Math.max(0, ...loads.map((load) => load[field]));
  const rate = sum(loads, (load) => load.commands_per_second);
  page.samples = page.samples.filter((sample) => at - sample.at < HISTORY_MILLIS);
  const [p50, p99, counts] = [worst("p50_micros"), worst("p99_micros"), seen.activity.per_second];
  const { evictions, errors } = counts;
  // Other nodes report only on demand, so the first answer after a pause lacks their counts.
  if (page.seen && page.seen.activity.missing.length > seen.activity.missing.length) {
    Object.assign(page.samples.at(-1) ?? {}, { hits: NaN, evictions: NaN, errors: NaN });
  }
  const [hits, traffic] = [100 * hitRatio(counts), trafficSeries(seen.activity.node_per_second)];
  page.samples.push({ at, rate, p50, p99, hits, evictions, errors, ...traffic });
  page.seen = seen;
  assignColours(seen.members.map(({ name }) => name));
  if (!seen.members.some(({ name }) => name === page.chosen)) page.chosen = null;
  return seen;
}

function draw() {
  const { seen, samples, chosen, located } = page;
  if (!seen) return;
  const timeline = { samples, events: seen.events };
  drawLoad(seen, timeline);
  drawMembers(seen, chosen);
  show("ring", ringPicture(seen, chosen, located?.slot));
  drawLocated(seen, located);
  drawMoves(seen);
  drawEvents(seen.events);
  drawDetails(seen, timeline);
}

/** @type {(message: string) => void} */
function drawSilence(message) {
  const texts = [`${message}. Retrying.`];
  if (page.seen) {
    const { members, cluster } = page.seen;
    const others = members.filter((of) => of.admin && of.name !== cluster.seen_by)
      .map((of) => of.admin);
    const when = new Date(latestOf(page.samples).at).toLocaleString();
    texts.push(`The data below is from ${when}.`);
    if (others.length) texts.push(`Try another node: ${others.slice(0, 5).join(", ")}`);
  }
  drawVerdict("UNKNOWN", texts);
}

async function watch() {
  try {
    drawHealth(remember(await askForAll()));
    draw();
    document.body.className = "";
  } catch (error) {
    if (error instanceof HttpError && error.status === 401) return askForToken();
    drawSilence(error instanceof Error ? error.message : String(error));
    document.body.className = "stale";
  }
  byId("verdict").hidden = false;
  byId("cluster").hidden = byId("details").hidden = !page.seen;
  setTimeout(watch, ASK_EVERY_MILLIS);
}

function askForToken() {
  document.title = "Piccolo";
  show("refusal", sessionStorage.getItem("token") && "This is not the node's token.");
  sessionStorage.removeItem("token");
  show("totals");
  byId("verdict").hidden = byId("cluster").hidden = byId("details").hidden = true;
  byId("login").hidden = false;
  byId("token").focus();
}

// Without a token, a change needs the login of a user.
function typedLogin() {
  const bytes = new TextEncoder().encode(`${byId("user").value}:${byId("password").value}`);
  return byId("credentials").hidden ? "" : `Basic ${btoa(String.fromCharCode(...bytes))}`;
}

/** @type {(error: Error) => void} */
function showRefusal(error) {
  const isFirst = error instanceof HttpError && error.status === 401 && !typedLogin();
  show("failure", prose(isFirst ? "This change needs the password." : error.message));
  if (isFirst) byId("credentials").hidden = false;
}

// Every request that changes the cluster goes through this confirmation dialog.
/** @type {(deed: string, consequence: string, method: string, path: keyof AdminApi) => void} */
function confirmChange(deed, consequence, method, path) {
  show("asked", `${deed}?`);
  show("consequence", consequence);
  show("failure");
  show("yes", deed.split(" ")[0]);
  byId("yes").onclick = () => ask(path, method).then(closeQuestion, showRefusal);
  byId("question").showModal();
}

const closeQuestion = () => byId("question").close();
byId("no").onclick = closeQuestion;

byId("login").onsubmit = (event) => {
  event.preventDefault();
  // Replace characters that an HTTP header cannot carry. No valid token contains them.
  sessionStorage.setItem("token", byId("token").value.trim().replace(/[^ -~]/g, "?"));
  byId("login").reset();
  byId("login").hidden = true;
  watch();
};

byId("locate").onsubmit = async (event) => {
  event.preventDefault();
  const key = encodeURIComponent(byId("key").value);
  /** @type {(error: Error) => Located} */
  const failed = ({ message }) => ({ failure: message });
  page.located = key ? await ask(`cluster/ring/locate?key=${key}`).catch(failed) : null;
  draw();
};

byId("pause").onclick = () => {
  const paused = page.seen?.cluster.moves.paused;
  const [verb, consequence] = paused
    ? ["Resume", "Slot migrations resume in the whole cluster."]
    : ["Pause", "Slot migrations pause in the whole cluster, except where keys could be lost."];
  const path = paused ? "cluster/moves/resume" : "cluster/moves/pause";
  confirmChange(`${verb} rebalancing`, consequence, "POST", path);
};

byId("members").onclick = ({ target }) => {
  if (!(target instanceof Element)) return;
  const { choose, remove } = target.closest("button")?.dataset ?? {};
  if (choose) {
    page.chosen = choose === page.chosen ? null : choose;
    draw();
  } else if (remove) {
    const consequence = "Removal is permanent. Keys that have no other replica are lost.";
    const name = encodeURIComponent(remove);
    confirmChange(`Remove ${remove}`, consequence, "DELETE", `cluster/members/${name}`);
  }
};

watch();
