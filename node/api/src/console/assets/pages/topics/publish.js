import { get, path, send } from "../../app/api.js";
import { formDialog } from "../../ui/dialog.js";
import { textArea, textField } from "../../ui/form.js";
import { code } from "../../ui/layout.js";
import { encodePayload } from "../../ui/payload.js";
import { toast } from "../../ui/toast.js";

/** @typedef {import("../spaces.js").Space} Space */

/** @param {Space} space */
export function publishDialog(space) {
  const isBroker = space.kind === "broker";
  const hint = !isBroker && [
    code("$devices/ID/events"),
    " and ",
    code("state"),
    " are published as that device; commands and configuration as the registry.",
  ];
  const value = isBroker ? "" : `$registries/${space.id}/commands`;
  return formDialog({
    title: `Publish to ${space.name || space.id}`,
    fields: [
      textField({ name: "topic", label: "Topic", value, hint, attributes: { class: "mono", required: true } }),
      textArea({
        name: "payload",
        label: "Payload",
        hint: "Sent as UTF-8 at QoS 1, without the retain flag.",
        attributes: { class: "mono" },
      }),
    ],
    action: "Publish",
    submit: async (values) => {
      const topic = values("topic");
      await send("POST", `${await publisher(space, topic)}/publish`, { topic, data: encodePayload(values("payload")) });
      toast("Message published");
    },
  });
}

/**
 * The resource that may publish to the topic.
 * @param {Space} space
 * @param {string} topic
 */
async function publisher({ id, kind, name }, topic) {
  if (kind === "broker") return path`/iot-broker/v1/brokers/${id}`;
  const device = /^\$devices\/([^/]+)\/(?:events|state)(?:\/|$)/.exec(topic)?.[1];
  if (!device) return path`/iot-devices/v1/registries/${id}`;
  const address = path`/iot-devices/v1/devices/${device}`;
  /** @type {{registryId?: string}} */
  const { registryId } = await get(address);
  if (registryId !== id) throw new Error(`The device ${device} is in another registry. Expected a device of ${name || id}.`);
  return address;
}
