// Fills the tables: the watched keys' replicas, each node's view of the members, and the slots.
"use strict";
/* global byId, color, count, html, leaseLeft */
/* exported drawPanels */

/** @param {string} node */
const badge = (node) => html("span", { class: `badge ${color(node)}` }, node);

/** @param {(Node | string)[]} titles */
const headings = (titles) => html("tr", {}, ...titles.map((title) => html("th", {}, title)));

/** @param {string} node @param {HTMLElement[]} cells */
const row = (node, cells) => html("tr", {}, html("th", {}, badge(node)), ...cells);

/** A cell that is highlighted if the step has changed it. */
function cell(/** @type {string} */ text, /** @type {string | undefined} */ old, kind = "") {
  return html("td", { class: `${kind} ${text === old ? "" : "changed"}` }, text);
}

/** @param {string} text @param {number} columns */
const absent = (text, columns) => [html("td", { class: "soft", colspan: columns }, text)];

/** @param {Replica} replica */
function replicaTexts({ role, term, version, committed, value, locked, lease }) {
  const notes = [role === "leader" && !committed && "not committed", locked && "locked"];
  const noted = notes.filter(Boolean).map((note) => ` (${note})`).join("");
  const part = lease === "expired" ? "thinks it leads" : role;
  return [part, `${term}`, version, `${value ?? "none"}${noted}`];
}

/** @param {Replica} replica @param {number} micros */
function leaseCell(replica, micros) {
  if (replica.lease === null) return html("td", {});
  const { seconds, share } = leaseLeft(replica, micros);
  if (share === 0) return html("td", { class: "bad" }, "expired");
  const text = seconds === Infinity ? " unlimited" : ` ${seconds.toFixed(2)} s`;
  return html("td", { class: "good" }, html("progress", { value: share }), text);
}

/** @param {Frame} frame @param {Key} key */
function keyCard({ state, before, micros }, { name, slot, replicas }) {
  const olds = before.keys.find((key) => key.name === name)?.replicas ?? replicas;
  const rows = Object.entries(state.nodes).map(([node, { runs }]) => {
    const replica = replicas[node];
    if (!replica) return row(node, absent(runs ? "no replica" : "down", 5));
    const old = olds[node] ? replicaTexts(olds[node]) : [];
    const cells = replicaTexts(replica).map((text, index) => cell(text, old[index]));
    return row(node, [...cells, leaseCell(replica, micros)]);
  });
  const titles = headings(["node", "acts as", "term", "version", "value", "lease"]);
  return html("section", { class: "card" },
    html("h2", {}, `The replicas of ${name} `, html("span", { class: "soft" }, `slot ${slot}`)),
    html("div", { class: "scrolls" }, html("table", {}, titles, ...rows)));
}

/** @param {Frame} frame */
function viewRows({ state, before }) {
  const nodes = Object.keys(state.nodes);
  /** @param {State} of @param {string} node @param {string} member */
  const belief = (of, node, member) => {
    const entry = of.views[node]?.[member];
    return entry ? `${entry.state} ${entry.incarnation}` : "unknown";
  };
  const rows = nodes.map((node) => {
    if (!state.views[node]) return row(node, absent("down", nodes.length));
    return row(node, nodes.map((member) => {
      const tone = { suspect: "warn", dead: "bad" }[state.views[node][member]?.state] ?? "";
      return cell(belief(state, node, member), belief(before, node, member), tone);
    }));
  });
  return [headings(["node", ...nodes.map((node) => `about ${node}`)]), ...rows];
}

/** @param {Frame} frame */
function slotRows({ state, before }) {
  /** @param {State} of @param {string} node */
  const figures = (of, node) =>
    [count(of.primaries, node), count(of.leaders, node), of.held[node] ?? 0].map(String);
  const rows = Object.keys(state.nodes).map((node) => {
    const old = figures(before, node);
    return row(node, figures(state, node).map((text, index) => cell(text, old[index])));
  });
  return [headings(["node", "should lead", "leads", "has replicas of"]), ...rows];
}

/** @param {Frame} frame */
function drawPanels(frame) {
  byId("keys").replaceChildren(...frame.state.keys.map((key) => keyCard(frame, key)));
  byId("views").replaceChildren(...viewRows(frame));
  byId("slots").replaceChildren(...slotRows(frame));
}
