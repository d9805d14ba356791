// Makes elements. Text from a trace is only ever appended as text, never parsed as HTML.
"use strict";
/* exported byId, color, html, leaseLeft, svg */

/** A leader's lease lasts this long after a heartbeat. */
const LEASE_MICROS = 900_000;

/** @typedef {Record<string, string | number>} Attributes */

/**
 * @template {Element} T
 * @param {T} element @param {Attributes} attributes @param {(Node | string)[]} children
 */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, `${value}`);
  element.append(...children);
  return element;
}

/** @param {string} tag @param {Attributes} attributes @param {(Node | string)[]} children */
const html = (tag, attributes, ...children) =>
  fill(document.createElement(tag), attributes, children);

/** @param {string} tag @param {Attributes} attributes @param {(Node | string)[]} children */
const svg = (tag, attributes, ...children) =>
  fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

/** @param {string} id */
const byId = (id) => /** @type {HTMLInputElement} */ (document.getElementById(id));

/** The class that gives a node's color. @param {string} node */
const color = (node) => (/^[A-I]$/.test(node) ? `node-${node}` : "nobody");

/** The rest of a lease, in seconds and as a share of a new one. */
function leaseLeft(/** @type {Replica} */ { lease }, /** @type {number} */ micros) {
  if (lease === "unlimited") return { seconds: Infinity, share: 1 };
  const left = typeof lease === "number" ? Math.max(0, lease - micros) : 0;
  return { seconds: left / 1e6, share: Math.min(1, left / LEASE_MICROS) };
}
