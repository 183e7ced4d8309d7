// Applies a declarative file. A dry run always comes first, and the node makes only the changes that it has listed.

import { ApiError, send } from "../app/api.js";
import { canOnAllFolders } from "../app/session.js";
import { button } from "../ui/button.js";
import { formDialog } from "../ui/dialog.js";
import { h } from "../ui/dom.js";
import { form, submitButton, textArea, textField } from "../ui/form.js";
import { capitalize, count, errorText, words } from "../ui/format.js";
import { badge, card, code, pageHeader, withCode } from "../ui/layout.js";
import { emptyState, notice } from "../ui/states.js";
import { pagedTable } from "../ui/table.js";

/** @typedef {import("../app/page.js").Page} Page */
/** @typedef {{action: keyof typeof ACTIONS, kind: string, space?: string, name?: string, keys?: string[]}} Change */
/** @typedef {{changes?: Change[], unchanged?: number, warnings?: string[], planId?: string}} Result */

/** The limit of a request. */
const MAX_BYTES = 4 * 1024 * 1024;
/** Longer than the node lets a call run. */
const TIMEOUT_MS = 130_000;
const ACTIONS = /** @type {const} */ ({ CREATED: ["Create", "ok"], UPDATED: ["Update", "info"], DELETED: ["Delete", "error"] });

/** @param {Page} page */
export function applyPage(page) {
  const description = ["Makes the cluster match a TOML file, as ", code("mainstay apply"), " does."];
  const header = pageHeader({ title: "Apply a file", description });
  if (!canOnAllFolders("administer")) return [header, card({}, emptyState({ icon: "key", title: "This needs an admin of all folders" }))];

  const output = h("div", { class: "stack", "aria-live": "polite" });
  const hint = "Paste it here, or choose it above.";
  const field = textArea({ name: "content", label: "Content", hint, attributes: { rows: 14, class: "mono", required: true } });
  const text = /** @type {HTMLTextAreaElement} */ (field.querySelector("textarea"));
  text.addEventListener("input", () => output.replaceChildren());

  async function choose(/** @type {Event} */ event) {
    const input = /** @type {HTMLInputElement} */ (event.currentTarget);
    const [file] = input.files ?? [];
    if (!file) return;
    text.value = "";
    output.replaceChildren();
    try {
      text.value = await readText(file);
    } catch (error) {
      output.replaceChildren(notice("error", errorText(error)));
    }
    // Choosing the same file again, after an edit, would otherwise fire no event.
    input.value = "";
  }

  async function dryRun() {
    const content = text.value;
    output.replaceChildren();
    const plan = await apply({ content, dryRun: true });
    if (text.value !== content) return;
    const confirm = () => confirmPlan(plan, () => applyPlan(content, plan));
    output.replaceChildren(resultCard(page, "Dry run", plan, plan.changes && button("Apply", confirm, { kind: "primary" })));
  }

  /**
   * If the cluster has changed since the dry run, shows why the node has stopped, above a new dry run.
   * @param {string} content
   * @param {Result} plan
   */
  async function applyPlan(content, { planId }) {
    // A node of an earlier release would apply the file whatever has changed.
    if (!planId) throw new Error("The node that made this dry run cannot confirm it. Upgrade it, or use mainstay apply.");
    try {
      output.replaceChildren(resultCard(page, "Applied", await apply({ content, planId })));
    } catch (error) {
      if (!(error instanceof ApiError && error.status === 409)) throw error;
      await dryRun();
      output.prepend(notice("warning", errorText(error)));
    }
  }

  const chooser = textField({ name: "file", label: "File", attributes: { type: "file", onchange: choose } });
  return [header, card({}, form({ fields: [chooser, field], footer: submitButton("Dry run"), submit: dryRun })), output];
}

/**
 * @param {{content: string, dryRun?: boolean, planId?: string}} request
 * @returns {Promise<Result>}
 */
function apply(request) {
  return send("POST", "/mainstay/v1/fleet:apply", request, undefined, TIMEOUT_MS);
}

/**
 * Windows saves text as UTF-16 too, with a byte order mark.
 * @param {File} file
 */
async function readText(file) {
  if (file.size > MAX_BYTES) throw new Error("The file is larger than 4 MiB.");
  const bytes = new Uint8Array(await file.arrayBuffer());
  const encoding = { "255,254": "utf-16le", "254,255": "utf-16be" }[bytes.subarray(0, 2).join()] ?? "utf-8";
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(bytes);
  } catch {
    throw new Error("The file is not UTF-8 or UTF-16 text. Save it as UTF-8.");
  }
}

/**
 * @param {Result} plan
 * @param {() => unknown} submit
 */
function confirmPlan(plan, submit) {
  const destructive = plan.changes?.some((change) => change.action === "DELETED") ?? false;
  const fields = h("p", {}, `The dry run found: ${summary(plan)}.`, destructive && " Deleting cannot be undone.");
  return formDialog({ title: "Apply the file?", fields, action: "Apply", destructive, submit });
}

/** @param {Result} result */
function summary({ changes = [], unchanged = 0 }) {
  const counts = Object.keys(ACTIONS).map(
    (action) => `${count(changes.filter((change) => change.action === action).length)} ${action.toLowerCase()}`,
  );
  return [...counts, `${count(unchanged)} unchanged`].join(", ");
}

/**
 * @param {Page} page
 * @param {string} title
 * @param {Result} result
 * @param {import("../ui/dom.js").Child} [actions]
 */
function resultCard(page, title, result, actions) {
  const rows = result.changes?.map((change, index) => ({ ...change, index }));
  const list = pagedTable(page, {
    label: "Changes",
    load: () => Promise.resolve({ rows }),
    key: (change) => String(change.index),
    empty: { icon: "ok", title: "The cluster matches the file" },
    columns: [
      { title: "Action", sort: ({ action }) => action, cell: ({ action }) => badge(ACTIONS[action][0], ACTIONS[action][1]) },
      { title: "Kind", sort: ({ kind }) => kind, cell: ({ kind }) => words(kind) },
      { title: "Broker or registry", short: "In", sort: ({ space }) => space ?? "", cell: ({ space }) => space },
      { title: "Name", sort: ({ name }) => name ?? "", cell: ({ name }) => (name ? code(name) : "Anonymous") },
      { title: "Keys", cell: ({ keys }) => keys?.join(", ") },
    ],
  });
  const warnings = result.warnings?.map((warning) => notice("warning", withCode(capitalize(warning))));
  return h("div", { class: "stack" }, warnings, card({ title, description: summary(result), actions }, list.element));
}
