import { send } from "../../app/api.js";
import { canOnAllFolders } from "../../app/session.js";
import { button } from "../../ui/button.js";
import { formDialog } from "../../ui/dialog.js";
import { textField } from "../../ui/form.js";
import { card, code } from "../../ui/layout.js";
import { live, POLL_MS } from "../../ui/live.js";
import { missingNodesNotice } from "../../ui/states.js";
import { table } from "../../ui/table.js";
import { toast } from "../../ui/toast.js";

/** @typedef {{nodes?: {name: string, filter?: string, configured?: string}[], missingNodes?: string[]}} LogLevels */

/** @param {import("../../app/page.js").Page} page */
export function logLevelCard(page) {
  const mayChange = canOnAllFolders("administer");

  /** An empty `node` means all. */
  function change(node = "", filter = "") {
    const hint = [
      "Such as ",
      code("debug"),
      " or ",
      code("info,mainstay::raft=debug"),
      ". Leave it empty to restore the configured filter.",
    ];
    return formDialog({
      title: `Log level of ${node || "all nodes"}`,
      fields: textField({ name: "filter", label: "Filter", value: filter, hint, attributes: { class: "mono" } }),
      action: "Apply",
      submit: async (values) => {
        /** @type {LogLevels} */
        const { missingNodes } = await send("POST", "/mainstay/v1/cluster:setLogLevel", { node, filter: values("filter").trim() });
        if (missingNodes) toast(`${missingNodes.join(", ")} did not respond and may be unchanged`, "error");
        else toast("Log level changed");
        await region.refresh();
      },
    });
  }

  /** @param {LogLevels} levels */
  const render = ({ nodes, missingNodes }) => [
    missingNodesNotice(missingNodes),
    table(nodes, {
      label: "Log levels",
      key: (node) => node.name,
      empty: { title: "No node reported its log level" },
      columns: [
        { title: "Node", cell: (node) => node.name },
        { title: "Current", cell: (node) => code(node.filter) },
        { title: "Configured", cell: (node) => code(node.configured) },
        mayChange && {
          title: "Actions",
          kind: "actions",
          cell: ({ name, filter }) => button("Change", () => change(name, filter), { name: `Change the log level of ${name}` }),
        },
      ],
    }),
  ];
  /** @type {import("../../ui/live.js").Live} */
  const region = live(page, { load: () => page.get("/mainstay/v1/cluster/logLevel"), render, every: POLL_MS });
  const actions = mayChange && button("Change all", () => change());
  return card({ title: "Log level", description: "A change lasts until the node restarts.", actions }, region.element);
}
