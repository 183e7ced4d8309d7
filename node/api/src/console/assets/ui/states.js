// What a page shows instead of data, or beside it.

import { ApiError } from "../app/api.js";
import { button } from "./button.js";
import { h } from "./dom.js";
import { errorText } from "./format.js";
import { icon } from "./icons.js";

/** @typedef {import("./dom.js").Child} Child */
/** @typedef {{title: string, text?: Child, icon?: import("./icons.js").IconName, action?: Child}} Empty */

/** @type {Record<number, string>} */
const ERROR_TITLES = { 0: "No connection", 400: "Invalid request", 403: "Permission denied", 404: "Not found", 503: "Unavailable" };

/** @param {Empty} options */
export function emptyState({ title, text, icon: name = "inbox", action }) {
  return h(
    "div",
    { class: "state", "data-key": "empty" },
    h("span", { class: "state-icon" }, icon(name)),
    h("p", { class: "state-title" }, title),
    text && h("p", { class: "muted" }, text),
    action,
  );
}

/**
 * The empty state of a list that can be searched.
 * @param {import("../app/page.js").Page} page
 * @param {string} name The parameter of the search.
 * @param {Empty} empty Without a search.
 * @returns {() => Empty}
 */
export function unlessSearched(page, name, empty) {
  return () => (page.param(name).trim() ? { icon: "search", title: "Nothing matches this search" } : empty);
}

/**
 * @param {unknown} error
 * @param {() => unknown} [retry]
 */
export function errorState(error, retry) {
  const title = (error instanceof ApiError && ERROR_TITLES[error.status]) || "The request failed";
  const state = emptyState({ title, text: errorText(error), icon: "warning", action: retry && button("Try again", retry) });
  return h("div", { class: "failed", role: "alert", "data-key": "error" }, state);
}

export function loadingState() {
  return h("div", { class: "loading", role: "status", "aria-label": "Loading", "data-key": "loading" }, h("i"), h("i"), h("i"));
}

/**
 * @param {"ok" | "info" | "warning" | "error"} tone
 * @param {...Child} content
 */
export function notice(tone, ...content) {
  return h("div", { class: `notice ${tone}`, "data-key": "notice" }, icon(tone), h("div", {}, ...content));
}

/**
 * A problem and its explanation.
 * @param {Parameters<typeof notice>[0]} tone
 * @param {string} summary
 * @param {Child} detail
 */
export function finding(tone, summary, detail) {
  return notice(tone, h("strong", {}, summary), h("div", {}, detail));
}

/** @param {string[] | undefined} nodes The `missingNodes` of a response. */
export function missingNodesNotice(nodes) {
  return nodes?.length ? notice("warning", `This may be incomplete: ${nodes.join(", ")} did not respond.`) : null;
}
