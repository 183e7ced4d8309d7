// Turns the nodes' counters into rates.

import { GAP_MS } from "../../ui/chart.js";

/** @typedef {"receivedMessages" | "sentMessages" | "receivedBytes" | "sentBytes" | "droppedMessages" | "refusedLogins" | "cpuSeconds"} Counter */
/**
 * @typedef {{name: string, uptimeSeconds?: number, connections?: string, residentBytes?: string, diskFreeBytes?: string}
 *   & {listeners?: {name: string, address?: string}[], certificates?: {name: string, expiresAt?: string}[]}
 *   & Partial<Record<Counter, string | number>>} NodeStatistics
 */
/**
 * @typedef {object} Statistics
 * @property {NodeStatistics[]} [nodes]
 * @property {string[]} [missingNodes]
 * @property {string} [offlineSessions]
 * @property {string} [queuedMessages]
 * @property {string} [queuedBytes]
 * @property {string} [retainedMessages]
 * @property {string} [retainedBytes]
 * @property {Sample[]} [history]
 */
/** @typedef {{time: string, connections?: string} & Partial<Record<`${Counter}PerSecond`, number>>} Sample */

/**
 * Returns a function that loads the statistics, with the rates since its previous call.
 * @param {import("../../app/page.js").Page} page
 * @param {{withHistory?: boolean}} [query]
 */
export function statisticsSampler(page, query) {
  /** @type {NodeStatistics[]} */
  let previous = [];
  return async () => {
    /** @type {Statistics} */
    const statistics = await page.get("/mainstay/v1/cluster/statistics", query);
    const [before, nodes] = [previous, statistics.nodes ?? []];
    previous = nodes;

    /**
     * Per second, of one node or of all. Undefined without two recent samples of the same process.
     * @param {Counter} counter
     * @param {string} [name]
     */
    function rateOf(counter, name) {
      const rates = nodes.flatMap((node) => {
        const old = before.find((other) => other.name === node.name);
        if (!old || (name && node.name !== name)) return [];
        const seconds = (node.uptimeSeconds ?? 0) - (old.uptimeSeconds ?? 0);
        const increase = Number(node[counter] ?? 0) - Number(old[counter] ?? 0);
        return seconds > 0 && seconds * 1000 <= GAP_MS && increase >= 0 ? [increase / seconds] : [];
      });
      return rates.length > 0 ? rates.reduce((sum, value) => sum + value) : undefined;
    }
    return { ...statistics, nodes, rateOf };
  };
}
