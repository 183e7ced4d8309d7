// Brief confirmations and errors in a corner of the window.

import { h } from "./dom.js";
import { icon } from "./icons.js";

const VISIBLE_MS = { ok: 4000, warning: 15_000, error: 10_000 };

/** Screen readers announce only changes of a region that is already in the document. */
export const toasts = h("div", { class: "toasts", role: "status" });

/**
 * @param {string} text
 * @param {"ok" | "warning" | "error"} [tone]
 */
export function toast(text, tone = "ok") {
  const element = h("div", { class: `toast ${tone}` }, icon(tone), h("span", {}, text));
  toasts.append(element);
  setTimeout(() => element.remove(), VISIBLE_MS[tone]);
}
