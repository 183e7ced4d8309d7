// Topics, Browse: its tree, its search, the selected topic, and its limits.
import assert from "node:assert/strict";
import { test } from "node:test";

import { api, connect, consoleLink, createDevice, createRegistry, createTenant, createToken } from "./cluster.js";
import { IS_LONG, MARKUP, openTab } from "./tab.js";

const RETAIN = { qos: 1, retain: true };
const MANY = 100_000;
/** CPU time of the page's thread, so that a busy machine does not count. Drawing a row for each topic takes many seconds. */
const ACTION_SECONDS = 0.5;
/** Loading takes 100 requests in sequence and may use 10 s of CPU time, of which a busy machine grants a fraction each second. */
const LOADING_TIMEOUT_MS = 120_000;

const item = (tab, name) => tab.main.getByRole("treeitem").filter({ has: tab.page.getByText(name, { exact: true }) });
const panel = (tab) => tab.main.getByRole("region", { name: "Selected topic" });
const seeSelected = (tab, name) => panel(tab).getByRole("heading", { name, exact: true }).waitFor();

/** Waits until these are the rows, each indented by its level. */
async function seeRows(tab, expected) {
  const rows = () =>
    [...document.querySelectorAll("[role=treeitem]")].map((row) => " ".repeat(row.ariaLevel - 1) + row.querySelector("code").textContent);
  const deadline = Date.now() + 20_000;
  while (String(await tab.page.evaluate(rows)) !== String(expected) && Date.now() < deadline) await tab.page.waitForTimeout(50);
  assert.deepEqual(await tab.page.evaluate(rows), expected);
}

async function press(tab, ...keys) {
  for (const key of keys) await tab.main.getByRole("tree").press(key);
}

test("Browse", async (t) => {
  const broker = await createTenant(t);
  const browse = `#/topics?space=${broker.id}`;
  const sensor = await connect(t, broker.id, { clientId: "sensor" });
  const retained = {
    "/a//": "blank",
    "hall/pump-10": "10",
    "hall/pump-2": "2",
    hall: "confidential",
    [`yard/${MARKUP}`]: `confidential ${MARKUP}`,
  };
  const properties = { contentType: MARKUP, userProperties: { [MARKUP]: MARKUP } };
  for (const [topic, payload] of Object.entries(retained)) await sensor.publishAsync(topic, payload, { ...RETAIN, properties });
  const all = ["(empty)", " a", "  (empty)", "   (empty)", "hall", " pump-2", " pump-10", "yard", ` ${MARKUP}`];

  await t.test("shows counts and values, and markup as text", async (t) => {
    const tab = await openTab(t, consoleLink());
    await tab.go(browse);
    await seeRows(tab, all);
    await tab.see(/^3$/, item(tab, "hall"));
    await tab.see(`confidential ${MARKUP}`, item(tab, MARKUP));
    await item(tab, MARKUP).click();
    await seeSelected(tab, `yard/${MARKUP}`);
    await tab.see(`${MARKUP}: ${MARKUP}`, panel(tab));
    await tab.see("No stream keeps this topic");
    await tab.audit();

    await tab.main.getByLabel("Search").fill("L/PUMP 10");
    await seeRows(tab, ["hall", " pump-10"]);
    await tab.see("1 of 5 topics");
    await tab.main.getByLabel("Search").fill("<img");
    await seeRows(tab, ["yard", ` ${MARKUP}`]);
    await tab.audit();
    await tab.main.getByLabel("Search").fill("absent");
    await tab.see("Nothing matches this search");
  });

  await t.test("works by keyboard, and keeps its selection in the address", async (t) => {
    const tab = await openTab(t, consoleLink());
    await tab.go(browse);
    await seeRows(tab, all);
    await tab.click("Collapse all");
    await press(tab, "End", "ArrowUp", "ArrowRight", "ArrowRight", "ArrowDown");
    await seeSelected(tab, "hall/pump-10");
    await press(tab, "ArrowLeft", "ArrowLeft", "Home", "Enter", "ArrowDown", "ArrowRight", "ArrowDown", "ArrowRight", "ArrowDown");
    await seeRows(tab, ["(empty)", " a", "  (empty)", "   (empty)", "hall", "yard"]);
    await seeSelected(tab, "/a//");

    await tab.page.reload();
    await tab.see("blank", panel(tab));
    assert.equal(await tab.main.getByRole("treeitem", { selected: true }).getAttribute("aria-level"), "4");
    await tab.page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
    await tab.click("Copy topic");
    await tab.see("Copied", tab.page);
    assert.equal(await tab.page.evaluate(() => navigator.clipboard.readText()), "/a//");

    await tab.go(`${browse}&filter=hall`);
    await tab.see("Live messages");
    await tab.selectTab("Browse");
    await tab.page.reload();
    await seeRows(tab, ["hall"]);
  });

  await t.test("shows a viewer topics without payloads", async (t) => {
    const tab = await openTab(t, consoleLink(await createToken("viewer")));
    await tab.go(`${browse}&topic=hall`);
    await seeRows(tab, all);
    await tab.see("12 B", panel(tab));
    assert.doesNotMatch(await tab.main.textContent(), /confidential/);
  });

  await t.test("follows live messages, and says when the rate limit hides some", async (t) => {
    const tab = await openTab(t, consoleLink());
    await tab.go(`${browse}&topic=hall/pump-2`);
    await tab.see("Listening");
    await tab.see("Yes", panel(tab));
    // Polling could miss the highlight.
    const highlighted = await tab.main.getByRole("tree").evaluateHandle((tree) => {
      const topics = new Set();
      const note = () => tree.querySelectorAll(".changed").forEach((row) => topics.add(row.dataset.key));
      new MutationObserver(note).observe(tree, { subtree: true, childList: true });
      return topics;
    });
    await sensor.publishAsync("hall/door", "open");
    await tab.see("open", item(tab, "door"));
    assert.deepEqual(await highlighted.evaluate((topics) => [...topics].sort()), ["hall", "hall/door"]);
    await tab.main.locator(".changed").first().waitFor({ state: "detached" });
    for (const payload of ["3", "4.5"]) await sensor.publishAsync("hall/pump-2", payload, { qos: 1 });
    await tab.see("4.5", item(tab, "pump-2"));
    await tab.main.getByRole("img", { name: "Payload: Last 4.5" }).waitFor();
    await tab.audit();
    await tab.click("Show message");
    await tab.see(/^2$/, tab.dialog);
    await tab.click("Close", tab.dialog);
    await sensor.publishAsync("hall/pump-2", "", RETAIN);
    await tab.see(/^No$/, panel(tab));

    await Promise.all(Array.from({ length: 3000 }, (_, index) => sensor.publishAsync(`burst/${index}`, "x", { qos: 1 })));
    await tab.see(/The rate limit has hidden [\d,]+ live messages/);
  });

  await t.test("shows the history that a stream has of a topic", async (t) => {
    await api("POST", `/mainstay/v1/spaces/${broker.id}/streams`, { name: "doors", mqttTopics: ["door/+"] });
    for (const topic of ["door/front", "door/back", "door/front"]) await sensor.publishAsync(topic, '{"open":true}', { qos: 1 });
    const tab = await openTab(t, consoleLink());
    await tab.go(`${browse}&topic=door/front`);
    await tab.see("2 messages in the stream doors");
    await tab.main.getByRole("img", { name: "open: Last true" }).waitFor();
    await tab.audit();
    // The first live message adds the topic to the tree, which selects it anew.
    await sensor.publishAsync("door/front", '{"open":false}', { qos: 1 });
    await tab.see("3 messages in the stream doors");
    await sensor.publishAsync("door/front", '{"open":true}', { qos: 1 });
    await tab.click("Load newer");
    await tab.see("4 messages in the stream doors");
    await tab.click("Live");
    await tab.see("2 messages since this page was opened");
  });
});

test("Browse names the devices of a registry", async (t) => {
  const registry = await createRegistry();
  const [boiler, pump] = [await createDevice(registry, { name: "boiler" }), await createDevice(registry, { name: "pump" })];
  for (const { id, name } of [boiler, pump]) await (await connect(t, id)).publishAsync("$me/device/state", `${name} runs`, { qos: 1 });
  const tab = await openTab(t, consoleLink());
  await tab.go(`#/topics?space=${registry.id}&search=boiler`);
  await seeRows(tab, ["$devices", ` ${boiler.id}`, "  state"]);
  await tab.see("boiler runs", item(tab, "state"));
  await item(tab, "state").click();
  await seeSelected(tab, `$devices/${boiler.id}/state`);
});

async function staysResponsive(t) {
  const broker = await createTenant(t);
  const meter = await connect(t, broker.id);
  for (let first = 0; first < MANY; first += 1000) {
    await Promise.all(
      Array.from({ length: 1000 }, (_, index) => meter.publishAsync(`meter/m${first + index}`, `${first + index} W`, RETAIN)),
    );
  }
  const tab = await openTab(t, consoleLink());
  let payloadReads = 0;
  tab.page.on("request", (request) => (payloadReads += Number(/withPayloads|retainedMessage/.test(request.url()))));
  const session = await tab.page.context().newCDPSession(tab.page);
  t.after(() => session.detach());
  await session.send("Performance.enable", { timeDomain: "threadTicks" });
  const metric = async (wanted) => (await session.send("Performance.getMetrics")).metrics.find(({ name }) => name === wanted).value;
  async function measure(name, limit, action) {
    const before = await metric("TaskDuration");
    await action();
    const seconds = (await metric("TaskDuration")) - before;
    t.diagnostic(`${name}: ${Math.round(seconds * 1000)} ms`);
    assert(seconds < limit, `${name} took ${seconds} s`);
    assert((await tab.main.getByRole("treeitem").count()) < 50, `${name} drew rows that are out of view`);
  }

  // The selection opens the level, so each of the 100 pages is sorted into the rows.
  await measure("loading", 100 * 0.1, async () => {
    await tab.go(`#/topics?space=${broker.id}&topic=meter/m0`);
    await tab.see(/^100,000 topics$/, tab.main, LOADING_TIMEOUT_MS);
  });
  await measure("the last row", ACTION_SECONDS, async () => {
    await press(tab, "End");
    await tab.see("99999 W", item(tab, "m99999"));
  });
  await measure("scrolling", ACTION_SECONDS, async () => {
    await tab.main.getByRole("tree").evaluate((tree) => (tree.scrollTop = tree.scrollHeight / 2));
    await tab.see("50000 W", item(tab, "m50000"));
  });
  await measure("a new topic above the rows in view", ACTION_SECONDS, async () => {
    const before = await item(tab, "m50000").boundingBox();
    await meter.publishAsync("meter/a", "new");
    await tab.see("100,001 topics");
    assert.deepEqual(await item(tab, "m50000").boundingBox(), before);
  });
  await measure("searching", ACTION_SECONDS, async () => {
    await tab.main.getByLabel("Search").fill("54321");
    await seeRows(tab, ["meter", " m54321"]);
  });
  await session.send("HeapProfiler.collectGarbage");
  t.diagnostic(`heap: ${Math.round((await metric("JSHeapUsedSize")) / 2 ** 20)} MiB, reads of payloads: ${payloadReads}`);
  assert(payloadReads < 200, `${payloadReads} reads of payloads`);
}

if (IS_LONG) test("Browse stays responsive with 100,000 retained topics on one level", staysResponsive);

test("Browse says when a broker has more topics than it loads", async (t) => {
  const broker = await createTenant(t);
  const tab = await openTab(t, consoleLink(await createToken("viewer")));
  // A list without an end, of topics with 100 levels.
  let pages = 0;
  await tab.page.route("**/retained?*", (route) => {
    const messages = Array.from({ length: 1000 }, (_, index) => ({ topic: `${pages}-${index}${"/x".repeat(99)}` }));
    return route.fulfill({ json: { messages, nextPageToken: String(++pages) } });
  });
  t.after(() => tab.page.unrouteAll());
  await tab.go(`#/topics?space=${broker.id}`);
  await tab.see("Only 5,000 topics are loaded");
  await tab.see(/^5,000 topics$/);
});
