// An edit form saves only the field that its user has changed, whatever was changed elsewhere while it was open.
import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { test } from "node:test";

import { api, consoleLink, createDevice, createRegistry, createTenant, createUser, dev, unique } from "./cluster.js";
import { openTab } from "./tab.js";

const ASSETS = new URL("../../node/api/src/console/assets/", import.meta.url);
const DENY = { effect: "DENY", action: "ALL", filter: "secret/#" };
const ALLOW = { effect: "ALLOW", action: "ALL", filter: "#" };
const DESCRIPTION = { typed: { Description: "Edited" }, saved: { description: "Edited" } };

const patch = (address, fields, body = fields) => api("PATCH", address, { ...body, updateMask: Object.keys(fields).join(",") });

function resourceEdit(plural, address, fields) {
  const elsewhere = () => patch(address, { name: unique("renamed"), labels: { site: "north" }, ...fields });
  return { ...DESCRIPTION, hash: `#/${plural}/${address.split("/").pop()}`, read: () => api("GET", address), elsewhere };
}

async function issuerEdit(broker, name, trust, laterTrust) {
  const address = `/mainstay/v1/spaces/${broker.id}/issuers/${name}`;
  await api("POST", address, { spec: { [name]: trust, createLimit: 9, roles: ["readwrite"] } });
  const spec = { [name]: { ...trust, ...laterTrust }, createLimit: 1, roles: ["readonly"], strictAttributes: true };
  const read = async () => (await api("GET", address)).spec;
  return { ...DESCRIPTION, hash: `#/issuers/${broker.id}/${name}`, read, elsewhere: () => api("POST", address, { spec }) };
}

/**
 * The edit forms, by the function that opens each, and the kinds of object that it edits. A case creates an object in `broker`.
 * `elsewhere` changes its other fields; `typed` goes into the form, and `saved` is all that this may change.
 */
const EDITS = {
  editResource: {
    broker: (t, broker) => resourceEdit("brokers", `/iot-broker/v1/brokers/${broker.id}`),
    registry: async () => resourceEdit("registries", `/iot-devices/v1/registries/${(await createRegistry()).id}`),
    device: async () => {
      const { id } = await createDevice(await createRegistry());
      return resourceEdit("devices", `/iot-devices/v1/devices/${id}`, { topicAliases: { "hall/": "$devices/{id}/" } });
    },
  },
  editUser: {
    user: async (t, broker) => {
      const { id } = await createUser(broker, "ann");
      const address = `/mainstay/v1/users/${id}`;
      const user = { name: "anna", roles: ["readonly"], rules: [DENY], attributes: { site: "north" }, disabled: true };
      const read = () => api("GET", address);
      return { ...DESCRIPTION, hash: `#/brokers/${broker.id}/users/${id}`, read, elsewhere: () => patch(address, user, { user }) };
    },
  },
  editRole: {
    role: async (t, broker) => {
      const address = `/mainstay/v1/spaces/${broker.id}/roles/guest`;
      await api("POST", address, { rules: [ALLOW] });
      const limits = { maxConnections: "1", messagesPerSecond: "2" };
      return {
        hash: `#/roles?space=${broker.id}`,
        opener: "Edit guest",
        read: () => api("GET", address),
        elsewhere: () => api("POST", address, { description: "Visitors", rules: [DENY, ALLOW], limits }),
        typed: { "Bytes per second": "3000" },
        saved: { limits: { ...limits, bytesPerSecond: "3000" } },
      };
    },
  },
  editIssuer: {
    "CA issuer": (t, broker) =>
      issuerEdit(broker, "ca", { certificates: readFileSync(dev.ca_file, "utf8"), ignoreDates: true }, { ignoreDates: false }),
    "JWT issuer": (t, broker) => {
      const key = (id) => ({ id, secret: Buffer.from(id.repeat(32)).toString("base64") });
      return issuerEdit(broker, "jwt", { keys: [key("a")] }, { keys: [key("b")], issuer: "login", audience: "mqtt", aclClaim: "acl" });
    },
    "HTTP issuer": (t, broker) =>
      issuerEdit(broker, "http", { url: "http://127.0.0.1:1/a" }, { url: "http://127.0.0.1:1/b", bearerToken: "token", cache: "0s" }),
    "MQTT issuer": (t, broker) => issuerEdit(broker, "mqtt", { url: "mqtt://127.0.0.1:1" }, { url: "mqtt://127.0.0.1:2", timeout: "1s" }),
  },
  editRoute: {
    route: async (t, broker) => {
      const [serverName, other] = [`${unique("forms")}.example.org`, await createTenant(t)];
      const set = (allowAnonymous) => api("POST", "/mainstay/v1/routes:set", { serverName, spaceId: broker.id, allowAnonymous });
      await set(true);
      return {
        hash: `#/routes?search=${serverName}`,
        opener: `Edit the route of ${serverName}`,
        read: async () => (await api("GET", "/mainstay/v1/routes")).routes.find((route) => route.serverName === serverName),
        elsewhere: () => set(false),
        typed: { "Leads to": `${other.name} (broker in ${other.folderId})` },
        saved: { spaceId: other.id },
      };
    },
  },
  editIntegration: {
    integration: async (t, broker) => {
      const target = { webhook: { url: "http://127.0.0.1:1/a" } };
      const { id } = await api("POST", "/mainstay/v1/integrations", { brokerId: broker.id, name: "hook", mqttTopics: ["#"], target });
      const address = `/mainstay/v1/integrations/${id}`;
      const later = {
        name: "public",
        mqttTopics: ["public/#"],
        transform: "{payload: .payload.temp}",
        target: { webhook: { url: "http://127.0.0.1:1/b", bearerToken: "token" } },
        delivery: { batchSize: 7 },
      };
      return { ...DESCRIPTION, hash: `#/integrations/${id}`, read: () => api("GET", address), elsewhere: () => patch(address, later) };
    },
  },
  editStream: {
    stream: async (t, broker) => {
      const streams = `/mainstay/v1/spaces/${broker.id}/streams`;
      await api("POST", streams, { name: "history", mqttTopics: ["#"] });
      const elsewhere = () => patch(`${streams}/history`, { mqttTopics: ["public/#"], maxAge: "3600s", maxBytes: "8388608" });
      return { ...DESCRIPTION, hash: `#/streams/${broker.id}/history`, read: () => api("GET", `${streams}/history`), elsewhere };
    },
  },
};

/** The functions that open any other form, by why it cannot overwrite a field. */
const OTHER_FORMS = {
  "creates an object": [
    "certificatesCard",
    "createDialog",
    "createIntegration",
    "createIssuer",
    "createResource",
    "createRole",
    "createRoute",
    "createStream",
    "createUser",
    "passwordsCard",
  ],
  "sets one value, which is all that it sends": ["logLevelCard", "move"],
  "performs an action": ["deleteResource", "publishDialog", "revokeCertificates", "startReplay"],
  "applies a plan that the node checks": ["applyPage", "confirmPlan"],
  "stores nothing": ["signInPage", "testLoginDialog", "topicCheck"],
};

test("every form is tested as an edit, or is listed as none", () => {
  const files = readdirSync(ASSETS, { recursive: true }).filter((name) => name.endsWith(".js") && !name.startsWith("ui/"));
  const functions = files.flatMap((name) => readFileSync(new URL(name, ASSETS), "utf8").split(/^(?:export )?(?:async )?function /m));
  const calling = (pattern) => functions.filter((text) => pattern.test(text)).map((text) => /^\w*/.exec(text)[0]);
  assert.deepEqual(calling(/\beditDialog\(/).sort(), Object.keys(EDITS).sort());
  assert.deepEqual(calling(/\b(formDialog|form)\(|\bh\("form"/).sort(), Object.values(OTHER_FORMS).flat().sort());
});

/** Leaves the form open, with values that the change from elsewhere has outdated. */
async function openOutdated(t, { hash, opener = "Edit", read, elsewhere }) {
  const tab = await openTab(t, consoleLink());
  await tab.go(hash);
  await tab.click(opener);
  await tab.dialog.waitFor();
  const shown = await read();
  await elsewhere();
  const current = await read();
  assert.notDeepEqual(current, shown);
  return { tab, current };
}

for (const [kind, prepare] of Object.values(EDITS).flatMap(Object.entries)) {
  test(`the ${kind} form changes only the edited field`, async (t) => {
    const edit = await prepare(t, await createTenant(t));
    const { tab, current } = await openOutdated(t, edit);
    await (await tab.fill(edit.typed, "Save")).waitForElementState("hidden");
    assert.deepEqual(await edit.read(), { ...current, ...edit.saved });
    await tab.settled();
  });
}

test("a form does not overwrite a field that was also changed elsewhere", async (t) => {
  for (const [edit, typed, field] of [
    [await EDITS.editRole.role(t, await createTenant(t)), { Rules: "allow all #\nallow join workers" }, "Rules"],
    [await EDITS.editIssuer["JWT issuer"](t, await createTenant(t)), { "HMAC secret": "c".repeat(32) }, "jwt.keys"],
  ]) {
    await t.test(field, async (t) => {
      const { tab, current } = await openOutdated(t, edit);
      await tab.fill(typed, "Save");
      await tab.see(`“${field}” was also changed elsewhere`, tab.dialog);
      await tab.click("Cancel", tab.dialog);
      assert.deepEqual(await edit.read(), current);
    });
  }
});

test("a form removes only the mainstay- label that its user has deleted", async (t) => {
  const broker = await createTenant(t, { labels: { "mainstay-on-denied": "ignore", "mainstay-full-queue": "hold" } });
  const tab = await openTab(t, consoleLink());
  await tab.go(`#/brokers/${broker.id}`);
  await tab.submit("Edit", { Labels: "mainstay-full-queue=hold" }, "Save");
  assert.deepEqual((await api("GET", `/iot-broker/v1/brokers/${broker.id}`)).labels, { "mainstay-full-queue": "hold" });
  await tab.settled();
});
