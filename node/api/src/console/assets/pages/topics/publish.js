import { path, send } from "../../app/api.js";
import { formDialog } from "../../ui/dialog.js";
import { checkbox, selectField, textArea, textField } from "../../ui/form.js";
import { code } from "../../ui/layout.js";
import { encodePayload } from "../../ui/payload.js";
import { toast } from "../../ui/toast.js";
import { spaceTitle } from "../spaces.js";

/** @type {[string, string][]} */
const QOS = [
  ["0", "0: at most once"],
  ["1", "1: at least once"],
];

/**
 * Resolves to whether it has published.
 * @param {import("../spaces.js").Space} space
 */
export function publishDialog(space) {
  const isBroker = space.kind === "broker";
  const hint = !isBroker && [
    code("$devices/ID/events"),
    " and ",
    code("state"),
    " are published as that device; commands and configuration as the registry. State and configuration are retained.",
  ];
  const value = isBroker ? "" : `$registries/${space.id}/commands`;
  return formDialog({
    title: `Publish to ${spaceTitle(space)}`,
    fields: [
      textField({ name: "topic", label: "Topic", value, hint, attributes: { class: "mono", required: true } }),
      textArea({ name: "payload", label: "Payload", hint: "Sent as UTF-8.", attributes: { class: "mono" } }),
      selectField({ name: "qos", label: "QoS", value: "1", options: QOS }),
      isBroker &&
        checkbox({
          name: "retain",
          label: "Retain",
          hint: "New subscribers receive it too. An empty payload deletes the retained message.",
        }),
    ],
    action: "Publish",
    submit: async (values) => {
      const message = {
        topic: values("topic"),
        payload: encodePayload(values("payload")),
        qos: Number(values("qos")),
        retain: values("retain") !== "",
      };
      await send("POST", path`/mainstay/v1/spaces/${space.id}/messages:publish`, message);
      toast("Message published");
    },
  });
}
