// The static building blocks of a page.

import { h } from "./dom.js";
import { NONE } from "./format.js";

/** @typedef {import("./dom.js").Child} Child */
/** @typedef {"ok" | "warning" | "error" | "info" | "neutral"} Tone */

/**
 * Every page starts with one. `parents` are the label and address of each page above it.
 * @param {{title: string, description?: Child, status?: Child, parents?: ([string, string] | false)[], actions?: Child}} options
 */
export function pageHeader({ title, description, status, parents, actions }) {
  const trail = parents?.filter((parent) => parent !== false).map(([label, href]) => h("a", { href }, label));
  return h(
    "header",
    { class: "page-header" },
    h(
      "div",
      {},
      trail && h("nav", { class: "breadcrumbs", "aria-label": "Breadcrumbs" }, trail),
      h("div", { class: "page-title" }, h("h1", { tabindex: -1 }, title), status),
      description && h("p", { class: "muted" }, description),
    ),
    actions && h("div", { class: "actions" }, actions),
  );
}

/**
 * A table reaches the card's edges; other content is padded.
 * @param {{title?: string, description?: Child, actions?: Child}} options
 * @param {...Child} content
 */
export function card({ title, description, actions }, ...content) {
  const heading = h("div", {}, h("h2", {}, title), description && h("p", { class: "muted" }, description));
  return h(
    "section",
    { class: "card" },
    title && h("div", { class: "card-header" }, heading, actions && h("div", { class: "actions" }, actions)),
    h("div", { class: "card-body" }, content),
  );
}

/**
 * Side by side where there is space.
 * @param {...Child} content
 */
export function columns(...content) {
  return h("div", { class: "columns" }, content);
}

/**
 * @param {string} text
 * @param {Tone} [tone]
 */
export function badge(text, tone = "neutral") {
  return h("span", { class: `badge ${tone}` }, text);
}

/**
 * Names and values. A row that is `false` is omitted.
 * @param {([string, Child] | false | undefined)[]} rows
 */
export function facts(rows) {
  const items = rows.map((row) => row && h("div", {}, h("dt", {}, row[0]), h("dd", {}, row[1] === 0 ? 0 : row[1] || NONE)));
  return h("dl", { class: "facts" }, items);
}

/** @param {{label: string, value: string, detail?: Child, href?: string}[]} items */
export function figures(items) {
  const figure = (/** @type {(typeof items)[number]} */ { label, value, detail, href }) =>
    h(
      "div",
      {},
      h("dt", {}, href ? link(href, label) : label),
      h("dd", { class: "figure" }, value),
      detail && h("dd", { class: "muted" }, detail),
    );
  return h("dl", { class: "figures" }, items.map(figure));
}

/**
 * A cell with a second, muted line.
 * @param {Child} main
 * @param {Child} detail
 */
export function twoLines(main, detail) {
  return h("div", { class: "two-lines" }, h("div", {}, main), detail && h("div", { class: "muted" }, detail));
}

/**
 * @param {string} href
 * @param {...Child} content
 */
export function link(href, ...content) {
  return h("a", { href }, ...content);
}

/** @param {string | undefined} text */
export function code(text) {
  return h("code", {}, text);
}

/** The API's advice has its commands between backticks. */
export function withCode(text = "") {
  return text.split("`").map((part, index) => (index % 2 === 1 ? code(part) : part));
}

export function brand() {
  return h("span", { class: "brand" }, h("img", { src: "logo.svg", alt: "", width: 26, height: 26 }), "Mainstay");
}
