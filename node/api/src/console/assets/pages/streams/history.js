// The messages of a stream in a range of time. It does not poll, because each read of payloads is a line in the audit log.

import { reload } from "../../app/router.js";
import { caller, can } from "../../app/session.js";
import { button, createButton } from "../../ui/button.js";
import { h, patch } from "../../ui/dom.js";
import { selectField, textField } from "../../ui/form.js";
import { dateTime, duration, plural } from "../../ui/format.js";
import { card, code, link } from "../../ui/layout.js";
import { emptyState, errorState, finding, loadingState } from "../../ui/states.js";
import { pagedTable } from "../../ui/table.js";
import { topicFilters } from "../topics/filters.js";
import { messageColumns, publisher, showMessage } from "../topics/message.js";
import { createStream } from "./editing.js";
import { exportCsv } from "./export.js";
import { loadStreams, streamFor, streamHref, streamsHref } from "./model.js";
import { positions, rangeFields } from "./range.js";
import { gapFindings, StreamPager } from "./reader.js";
import { noStreams } from "./streams.js";
import { valuesChart } from "./values.js";

/** @typedef {import("../../app/page.js").Page} Page */

/**
 * @param {Page} page
 * @param {import("../spaces.js").Space[]} spaces
 */
export function historyTab(page, spaces) {
  if (!can("readPayloads")) {
    const text = [
      `The role ${caller().role} cannot read payloads. It can see the `,
      link(streamsHref(page.param("space")), "streams"),
      ".",
    ];
    return card({}, emptyState({ icon: "key", title: "History needs the role editor", text }));
  }
  const content = h("div", { class: "stack history" });
  const streamField = selectField({ name: "stream", label: "Stream", options: [[page.param("stream"), page.param("stream")]] });
  let lifetime = new AbortController();
  let space = page.param("space");

  async function show() {
    if (space !== page.param("space")) page.setQuery({ stream: "" });
    space = page.param("space");
    lifetime.abort();
    lifetime = new AbortController();
    const part = page.part(lifetime.signal);
    content.replaceChildren(card({}, loadingState()));
    let result;
    try {
      const streams = await loadStreams(part, space);
      const name = page.param("stream");
      const automatic = streamFor(streams, page.param("filter"));
      offerStreams(streamField, streams, name, automatic?.name);
      const stream = name ? streams.find((one) => one.name === name) : automatic;
      result = stream ? await messages(part, stream, show) : card({}, emptyState(noSuchStream(page, streams, show)));
    } catch (error) {
      result = card({}, errorState(error, show));
    }
    if (!part.signal.aborted) content.replaceChildren(...[result].flat());
  }

  void show();
  const client = textField({
    name: "client",
    label: "Client ID",
    value: page.param("client"),
    attributes: { type: "search", placeholder: "All clients" },
  });
  return [
    topicFilters(
      page,
      spaces,
      "filter",
      show,
      streamField,
      client,
      rangeFields((name) => page.param(name)),
    ),
    content,
  ];
}

/**
 * @param {HTMLElement} field
 * @param {import("./model.js").Stream[]} streams
 * @param {string} chosen It stays an option if it does not exist.
 * @param {string | undefined} automatic
 */
function offerStreams(field, streams, chosen, automatic) {
  const select = /** @type {HTMLSelectElement} */ (field.querySelector("select"));
  const names = [...new Set(["", ...streams.map(({ name }) => name), chosen])];
  select.replaceChildren(...names.map((value) => h("option", { value }, value || (automatic ? `${automatic} (auto)` : "None"))));
  select.value = chosen;
}

/**
 * @param {Page} page
 * @param {import("./model.js").Stream[]} streams
 * @param {() => unknown} refresh
 * @returns {import("../../ui/states.js").Empty}
 */
function noSuchStream(page, streams, refresh) {
  if (streams.length > 0) return { icon: "search", title: `There is no stream ${page.param("stream")}`, text: "Choose another one." };
  const create = async () => (await createStream(page.param("space"), page.param("filter"))) && refresh();
  return { ...noStreams(), action: createButton("stream", create) };
}

/**
 * @param {Page} page
 * @param {import("./model.js").Stream} stream
 * @param {() => unknown} refresh
 */
async function messages(page, stream, refresh) {
  const query = { ...positions((name) => page.param(name)), filter: page.param("filter"), clientId: page.param("client") };
  const reader = new StreamPager(page, stream, query);
  await reader.read();
  const [notices, values] = [h("div", { class: "stack" }), valuesChart(page, { withTopics: true })];
  const chartCard = card({}, values.element);
  const list = pagedTable(page, {
    label: "History",
    load: () => Promise.resolve({ rows: reader.messages }),
    key: (message) => message.offset,
    sortedBy: "-Time",
    empty: () => (reader.hasOlder ? { icon: "search", title: "No messages in the loaded part" } : noMessages(page, stream)),
    columns: [
      ...messageColumns(showMessage),
      { title: "Publisher", cell: publisher },
      // The offset orders the messages of one millisecond.
      {
        title: "Time",
        kind: "number",
        cell: (message) => dateTime(message.time),
        sort: (message) => `${Date.parse(message.time ?? "")} ${message.offset}`,
      },
    ],
  });

  async function loadOlder() {
    const reading = reader.read();
    patch(notices, findings(reader, loadOlder));
    try {
      await reading;
    } finally {
      draw();
      await list.refresh();
    }
  }

  function draw() {
    patch(notices, findings(reader, loadOlder));
    values.show(reader.messages);
    chartCard.hidden = reader.messages.length === 0;
  }

  draw();
  const filters = stream.mqttTopics.map((filter, index) => [index > 0 && ", ", code(filter)]);
  const oldest = stream.messages ? `; its oldest message arrived ${duration(stream.age ?? 0)} ago.` : ".";
  const description = ["The stream ", link(streamHref(stream), stream.name), " keeps ", filters, oldest];
  const actions = [button("Export CSV", () => exportCsv(page, stream, query), { icon: "download" }), button("Refresh", refresh)];
  return [notices, chartCard, card({ title: "Messages", description, actions }, list.element)];
}

/**
 * @param {StreamPager} reader
 * @param {() => unknown} loadOlder
 */
function findings({ messages, hasOlder, gaps, isReading }, loadOlder) {
  const [first] = messages;
  const count = plural(messages.length, "message");
  const loaded = first ? `That is ${count} that arrived since ${dateTime(first.receivedAt)}.` : "Nothing matches there.";
  return [
    hasOlder &&
      finding("warning", "Only the newest part of this range is loaded.", [
        h("p", {}, `${loaded} `, button(isReading ? "Loading…" : "Load older messages", loadOlder, { kind: "link", disabled: isReading })),
      ]),
    gapFindings(gaps),
  ];
}

/**
 * @param {Page} page
 * @param {import("./model.js").Stream} stream
 * @returns {import("../../ui/states.js").Empty}
 */
function noMessages(page, stream) {
  if (!stream.messages) return { icon: "history", title: "The stream is empty", text: "Refresh after a matching message is published." };
  const widen = () => {
    page.setQuery({ range: "all" });
    reload();
  };
  return {
    icon: "search",
    title: "No messages match",
    text: `The stream ${stream.name} has ${plural(stream.messages, "message")} of other topics, clients or times. No other stream was searched.`,
    action: page.param("range") !== "all" && button("Search all times", widen),
  };
}
