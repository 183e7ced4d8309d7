// A stream from its creation to its deletion: its history, its chart and a replay.
import assert from "node:assert/strict";
import { test } from "node:test";

import { api, connect, consoleLink, createTenant, createToken, webhook } from "./cluster.js";
import { MARKUP, openTab } from "./tab.js";

/** More than the console loads at once, and than a replay puts into a backlog that does not shrink. */
const BULK = 6500;

test("a stream", async (t) => {
  const broker = await createTenant(t);
  const streams = `/mainstay/v1/spaces/${broker.id}/streams`;
  const topics = `#/topics?space=${broker.id}`;
  const sensor = await connect(t, broker.id, { clientId: "sensor" });

  await t.test("is created, and shows and charts its messages", async (t) => {
    const tab = await openTab(t, consoleLink());
    await tab.go(`${topics}&tab=history`);
    await tab.see("No streams yet");
    await tab.click("Create stream");
    await tab.fill({ Name: "climate", Description: MARKUP, "Topic filters": "hall/#", "Age limit": "2 weeks" }, "Create");
    await tab.see("Age limit: expected", tab.dialog);
    await tab.fill({ "Age limit": "36h", "Size limit": "8MiB" }, "Create");
    await tab.see("The stream is empty");
    const { maxAge, maxBytes } = await api("GET", `${streams}/climate`);
    assert.deepEqual([maxAge, maxBytes], ["129600s", "8388608"]);

    await api("POST", streams, { name: "bulk", mqttTopics: ["meter/+"] });
    for (const payload of ['{"rh":40,"air":{"t":-2.5}}', MARKUP, '{"rh":41,"air":{"t":-7.25}}']) {
      await sensor.publishAsync(`hall/${MARKUP}`, payload, { qos: 1 });
    }
    await (await connect(t, broker.id)).publishAsync("hall/door", "open", { qos: 1 });
    await tab.go(`${topics}&tab=history`);
    await tab.see("The stream climate keeps");
    await tab.go(`${topics}&tab=history&filter=hall/%2B`);
    await tab.seeColumn("Payload", ["open", '{"rh":41,"air":{"t":-7.25}}', MARKUP]);
    await tab.main.getByLabel("Value", { exact: true }).selectOption({ label: "air.t" });
    await tab.main.getByRole("img", { name: "air.t: Last -7.25" }).waitFor();
    await tab.see("2 of the topic’s 3 messages have this value");
    await tab.audit();

    await tab.main.getByLabel("Time range").selectOption({ label: "Custom" });
    await tab.main.getByLabel("Until").fill("2020-01-01T00:00");
    await tab.see("No messages match");
    await tab.main.getByLabel("From", { exact: true }).fill("2021-01-01T00:00");
    await tab.see("Until: expected a time after From");

    await tab.go(`#/clients/${broker.id}?id=sensor`);
    await tab.main.getByRole("link", { name: "Message history" }).click();
    await tab.main.getByLabel("Stream", { exact: true }).selectOption("climate");
    await tab.seeColumn("Payload", ['{"rh":41,"air":{"t":-7.25}}']);

    await tab.go(`${topics}&tab=subscribers&topic=hall/door`);
    await tab.see("Recording", tab.row("climate"));
  });

  await t.test("is loaded in parts, and replayed into an integration", async (t) => {
    await Promise.all(Array.from({ length: BULK }, (_, index) => sensor.publishAsync("meter/1", String(index), { qos: 1 })));
    const tab = await openTab(t, consoleLink());
    await tab.go(`${topics}&tab=history&stream=bulk`);
    await tab.see("5,000 messages that arrived since");
    await tab.main.getByRole("img", { name: "Payload: Last 6,499" }).waitFor();
    await tab.click("Next");
    await tab.click("Load older messages");
    await tab.see("51–100 of 6,500");
    await tab.seeColumn("Payload", ["6449"]);
    assert.equal(await tab.main.locator(".notice").count(), 0);

    const target = { webhook: { url: (await webhook(t, 200)).url } };
    const { id } = await api("POST", "/mainstay/v1/integrations", { brokerId: broker.id, name: "hook", mqttTopics: ["#"], target });
    await api("POST", `/mainstay/v1/integrations/${id}:pause`, {});
    await tab.go(`#/integrations/${id}`);
    await tab.submit("Replay a stream", { Stream: "climate (4 messages)", "Topic filter": "hall/door" }, "Start replay");
    await tab.see("4 of 4 messages");
    await tab.see(/^1 message$/);
    await tab.submit("Replay a stream", { Stream: "bulk (6,500 messages)", "Time range": "All messages" }, "Start replay");
    await tab.see("of 6,500 messages");
    await tab.audit();
    await tab.submit("Cancel replay", {});
    await tab.see("Cancelled");
    await tab.click("Dismiss");
    await tab.main.getByRole("progressbar").waitFor({ state: "detached" });
  });

  await t.test("shows a viewer its size, but no messages", async (t) => {
    const tab = await openTab(t, consoleLink(await createToken("viewer")));
    await tab.go(`${topics}&tab=history`);
    await tab.see("History needs the role editor");
    await tab.selectTab("Streams");
    await tab.seeColumn("Messages", ["6,500", "4"]);
  });

  await t.test("discards messages only after a confirmation", async (t) => {
    const tab = await openTab(t, consoleLink());
    await tab.go(`${topics}&tab=streams`);
    await tab.audit();
    await tab.submit("Edit climate", { "Size limit": "2MiB" }, "Save");
    await tab.see("of 2 MiB", tab.row("climate"));
    await tab.see(/^([2-9]|\d\d+) (s|min)$/, tab.row("climate"));
    await tab.click("Edit climate");
    await tab.fill({ "Age limit": "1s" }, "Save");
    const question = tab.page.getByRole("dialog", { name: "Discard the oldest messages?" });
    await tab.click("Cancel", question);
    await tab.see("Not saved", tab.dialog);
    assert.equal((await api("GET", `${streams}/climate`)).maxAge, "129600s");
    await tab.click("Save", tab.dialog);
    await tab.click("Save and discard", question);
    await tab.see("of 1 s", tab.row("climate"));

    await tab.click("Delete bulk");
    await tab.see("discards its 6,500 messages", tab.dialog);
    await tab.fill({}, "Delete");
    await tab.seeColumn("Name", ["climate"]);
  });
});
