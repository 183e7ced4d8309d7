// Lists and maps as text, one entry on each line.

import { h } from "./dom.js";

/** @param {string} text */
export function parseLines(text) {
  return text
    .split("\n")
    .map((line) => line.trim())
    .filter((line) => line !== "");
}

/**
 * @param {string} text
 * @param {string} label Names the field in an error.
 * @returns {Record<string, string>}
 */
export function parsePairs(text, label) {
  const pairs = parseLines(text).map((line, index) => {
    const split = line.indexOf("=");
    if (split < 1) throw new Error(`${label}, entry ${index + 1}: expected NAME=VALUE.`);
    return [line.slice(0, split).trim(), line.slice(split + 1).trim()];
  });
  return Object.fromEntries(pairs);
}

/** @param {Record<string, string> | undefined} map */
export function pairLines(map) {
  return Object.entries(map ?? {})
    .map(([name, value]) => `${name}=${value}`)
    .sort();
}

/**
 * Monospaced lines for a table cell or a fact; nothing if there are none.
 * @param {string[] | undefined} lines
 */
export function codeLines(lines) {
  return lines?.length ? lines.map((line) => h("div", {}, h("code", {}, line))) : null;
}
