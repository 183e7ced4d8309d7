// Why a device or user cannot connect, or receives nothing.

import { path } from "../../app/api.js";
import { h } from "../../ui/dom.js";
import { form, textField } from "../../ui/form.js";
import { ago } from "../../ui/format.js";
import { card, withCode } from "../../ui/layout.js";
import { live } from "../../ui/live.js";
import { missingNodesNotice, notice } from "../../ui/states.js";

/** @typedef {{severity?: "INFO" | "WARNING" | "ERROR", description?: string, remedy?: string, time?: string}} Finding */
/** @typedef {{summary?: string, findings?: Finding[], missingNodes?: string[]}} Explanation */

/** Slower than other regions, because an explanation reads the connection logs of all nodes. */
const DIAGNOSIS_MS = 10_000;
const TONES = /** @type {const} */ ({ INFO: "info", WARNING: "warning", ERROR: "error" });

/**
 * @param {import("../../app/page.js").Page} page
 * @param {string} principalId
 */
export function diagnosisCard(page, principalId) {
  let topic = "";
  const region = live(page, {
    load: () => page.get(path`/mainstay/v1/clients/${principalId}/explanation`, { topic }),
    render: (/** @type {Explanation} */ { summary, findings = [], missingNodes }) => [
      missingNodesNotice(missingNodes),
      h("p", { class: "summary" }, withCode(summary)),
      findings.map(finding),
    ],
    every: DIAGNOSIS_MS,
  });
  const check = form({
    fields: textField({ name: "topic", label: "Would it receive this topic?", attributes: { class: "mono" } }),
    footer: h("button", { type: "submit", class: "button" }, "Check"),
    submit: (values) => {
      topic = values("topic");
      return region.refresh();
    },
  });
  check.classList.add("inline");
  return card({ title: "Diagnosis" }, region.element, check);
}

/** @param {Finding} item */
function finding({ severity = "INFO", description, remedy, time }) {
  return notice(
    TONES[severity],
    h("p", {}, withCode(description), time && [" ", h("span", { class: "muted" }, "(", ago(time), ")")]),
    remedy && h("p", { class: "muted" }, withCode(remedy)),
  );
}
