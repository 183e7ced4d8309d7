// Renders the page that the fragment of the URL names.

import { h } from "../ui/dom.js";
import { pageHeader } from "../ui/layout.js";
import { emptyState, errorState, loadingState } from "../ui/states.js";
import { Page } from "./page.js";

/** @typedef {import("../ui/dom.js").Child} Child */
/** @typedef {(page: Page) => Child | Promise<Child>} Render */
/**
 * `path` may have `:name` segments. `section` is the path of the navigation entry to highlight.
 * @typedef {{path: string, section: string, render: Render}} Route
 */

/** @param {string} hash Such as `#/clients`. */
export function navigate(hash) {
  if (location.hash === hash) reload();
  else location.hash = hash;
}

/** Renders the current page again. */
export function reload() {
  dispatchEvent(new HashChangeEvent("hashchange"));
}

/**
 * @param {Route[]} routes
 * @returns {{route: Route, params: Record<string, string>, query: URLSearchParams}}
 */
export function resolve(routes) {
  const [address = "", ...rest] = location.hash.slice(1).split("?");
  const query = new URLSearchParams(rest.join("?"));
  for (const route of routes) {
    const params = match(route.path, address || "/");
    if (params) return { route, params, query };
  }
  return { route: { path: address, section: "", render: notFound }, params: {}, query };
}

/**
 * @param {HTMLElement} main
 * @param {ReturnType<typeof resolve>} target
 * @param {AbortSignal} signal
 */
export async function show(main, { route, params, query }, signal) {
  main.replaceChildren(loadingState());
  let content;
  try {
    content = await route.render(new Page(params, query, signal));
  } catch (error) {
    content = [pageHeader({ title: "Cannot show this page" }), errorState(error, reload)];
  }
  if (signal.aborted) return;
  main.replaceChildren(h("div", { class: "page" }, content));
  const heading = main.querySelector("h1");
  document.title = `${heading?.textContent ?? "Console"} · Mainstay`;
  scrollTo(0, 0);
  heading?.focus({ preventScroll: true });
}

/**
 * @param {string} pattern
 * @param {string} address
 */
function match(pattern, address) {
  const [names, segments] = [pattern.split("/"), address.split("/")];
  if (names.length !== segments.length) return null;
  /** @type {Record<string, string>} */
  const params = {};
  for (const [index, name] of names.entries()) {
    const segment = segments[index] ?? "";
    if (name.startsWith(":")) {
      try {
        params[name.slice(1)] = decodeURIComponent(segment);
      } catch {
        return null;
      }
    } else if (name !== segment) return null;
  }
  return params;
}

function notFound() {
  const action = h("a", { class: "button", href: "#/" }, "Go to the overview");
  return [pageHeader({ title: "Page not found" }), emptyState({ title: "The console has no page at this address", action })];
}
