import { path, send } from "../../app/api.js";
import { can } from "../../app/session.js";
import { button, rowButton } from "../../ui/button.js";
import { confirmDialog } from "../../ui/dialog.js";
import { card, code } from "../../ui/layout.js";
import { PAGE_SIZE, pagedTable } from "../../ui/table.js";
import { toast } from "../../ui/toast.js";
import { topicFilters } from "./filters.js";
import { messageColumns, showMessage } from "./message.js";

/** @typedef {import("./message.js").Message} Message */

/**
 * It does not poll, because each read of payloads is a line in the audit log.
 * @param {import("../../app/page.js").Page} page
 * @param {import("../spaces.js").Space[]} spaces
 */
export function retainedTab(page, spaces) {
  const withPayloads = can("readPayloads");
  const space = () => path`/mainstay/v1/spaces/${page.param("space")}`;

  /** The list has only the beginning of a large payload. */
  const open = async (/** @type {Message} */ { topic }) => showMessage(await page.get(`${space()}/retainedMessage`, { topic }));

  /** @param {Message} message */
  function deleteButton({ topic }) {
    const ask = () =>
      confirmDialog({
        title: "Delete this retained message?",
        text: ["New subscribers of ", code(topic), " no longer receive it. This cannot be undone."],
        action: "Delete",
        submit: async () => {
          await send("POST", `${space()}/retained:delete`, { topic });
          toast("Retained message deleted");
          await messages.refresh();
        },
      });
    return rowButton("trash", `Delete ${topic}`, ask);
  }

  /** @type {ReturnType<typeof pagedTable>} */
  const messages = pagedTable(page, {
    label: "Retained messages",
    load: async (pageToken) => {
      /** @type {import("./message.js").Messages} */
      const response = await page.get(`${space()}/retained`, {
        filter: page.param("filter"),
        withPayloads,
        pageSize: PAGE_SIZE,
        pageToken,
      });
      return { ...response, rows: response.messages };
    },
    key: (message) => message.topic,
    empty: {
      icon: "topic",
      title: "No retained messages found",
      text: "A topic keeps its last message that was published with the retain flag.",
    },
    columns: [...messageColumns(withPayloads && open), can("change") && { title: "Actions", kind: "actions", cell: deleteButton }],
  });
  const description = withPayloads ? "The last value of each topic." : "Payloads need the role editor.";
  return [
    topicFilters(page, spaces, "filter", messages.reset),
    card({ title: "Retained messages", description, actions: button("Refresh", messages.refresh) }, messages.element),
  ];
}
