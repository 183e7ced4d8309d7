// Tabs whose choice is the parameter `tab` of the URL. Only the selected one is rendered and polls.

import { h, uniqueId } from "./dom.js";
import { errorState, loadingState } from "./states.js";

/** @typedef {{id: string, label: string, render: import("../app/router.js").Render}} Tab */

/**
 * @param {import("../app/page.js").Page} page
 * @param {(Tab | false)[]} candidates
 */
export function tabs(page, candidates) {
  const all = candidates.filter((tab) => tab !== false);
  const panel = h("div", { id: uniqueId(), role: "tabpanel" });
  const buttons = all.map((tab, index) =>
    h("button", { type: "button", role: "tab", id: uniqueId(), "aria-controls": panel.id, onclick: () => select(index) }, tab.label),
  );
  let lifetime = new AbortController();
  let selected = 0;

  /** @param {number} index */
  async function select(index) {
    const tab = all[index];
    if (!tab) return;
    selected = index;
    lifetime.abort();
    lifetime = new AbortController();
    const part = page.part(lifetime.signal);
    page.setQuery({ tab: index > 0 ? tab.id : "" });
    for (const [other, element] of buttons.entries()) {
      element.ariaSelected = String(other === index);
      element.tabIndex = other === index ? 0 : -1;
    }
    panel.setAttribute("aria-labelledby", buttons[index]?.id ?? "");
    panel.replaceChildren(loadingState());
    let content;
    try {
      content = await tab.render(part);
    } catch (error) {
      content = errorState(error, () => select(index));
    }
    if (!part.signal.aborted) panel.replaceChildren(h("div", { class: "stack" }, content));
  }

  const list = h("div", { role: "tablist" }, buttons);
  list.addEventListener("keydown", (event) => {
    const target = { ArrowLeft: selected - 1, ArrowRight: selected + 1, Home: 0, End: -1 }[event.key];
    if (target === undefined) return;
    event.preventDefault();
    const index = (target + all.length) % all.length;
    buttons[index]?.focus();
    void select(index);
  });
  void select(
    Math.max(
      0,
      all.findIndex((tab) => tab.id === page.param("tab")),
    ),
  );
  return h("div", { class: "stack" }, list, panel);
}
