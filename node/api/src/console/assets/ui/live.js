// A region that loads its data, shows the loading and error states, and optionally polls.

import { isTemporary } from "../app/api.js";
import { h, patch } from "./dom.js";
import { errorText } from "./format.js";
import { errorState, loadingState, notice } from "./states.js";

/** @typedef {import("./dom.js").Child} Child */
/** @typedef {{element: HTMLElement, refresh: () => Promise<void>}} Live */

export const POLL_MS = 3000;

/**
 * The result of `render` is applied with `patch`, so it must not contain inputs, tabs or other live regions.
 * @template T
 * @param {import("../app/page.js").Page} page
 * @param {{load: () => Promise<T>, render: (data: T) => Child, every?: number}} options `every` is in milliseconds.
 * @returns {Live}
 */
export function live(page, { load, render, every }) {
  const element = h("div", { class: "live" }, loadingState());
  /** @type {{data: T} | undefined} */
  let last;
  let latestRequest = 0;
  let retryable = true;

  async function refresh() {
    const request = ++latestRequest;
    const isObsolete = () => page.signal.aborted || request !== latestRequest;
    try {
      const data = await load();
      if (isObsolete()) return;
      last = { data };
      retryable = true;
      patch(element, render(data));
    } catch (error) {
      if (isObsolete()) return;
      retryable = isTemporary(error);
      if (last && retryable && every) patch(element, notice("warning", `Not up to date. ${errorText(error)}`), render(last.data));
      else patch(element, errorState(error, refresh));
    }
  }

  async function poll() {
    await refresh();
    while (every && (await page.wait(every))) {
      if (retryable) await refresh();
    }
  }

  void poll();
  return { element, refresh };
}
