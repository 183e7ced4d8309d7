// Sorts and searches the rows of a table in the browser.

/** @typedef {string | number | boolean | undefined} SortKey */
/** @typedef {{title: string, descending: boolean}} Order `title` is that of a column. */

const COLLATOR = new Intl.Collator("en", { numeric: true });

/**
 * The sort is stable, and puts `sensor-2` before `sensor-10`. Rows without a key come last in both directions.
 * @template Row
 * @param {Row[]} rows
 * @param {(row: Row) => SortKey} key
 * @param {boolean} descending
 */
export function sorted(rows, key, descending) {
  return rows.toSorted((left, right) => {
    const [a, b] = [key(left), key(right)];
    if (a === undefined || b === undefined) return Number(a === undefined) - Number(b === undefined);
    const difference = typeof a === "string" ? COLLATOR.compare(a, String(b)) : Number(a) - Number(b);
    return descending ? -difference : difference;
  });
}

/**
 * The rows of which a text contains `search`, in any case.
 * @template Row
 * @param {Row[]} rows
 * @param {string} search
 * @param {(row: Row) => (string | undefined)[]} texts
 */
export function matching(rows, search, texts) {
  const part = search.trim().toLowerCase();
  return part ? rows.filter((row) => texts(row).some((text) => text?.toLowerCase().includes(part))) : rows;
}

/**
 * The sort key of a 64-bit integer or a duration of the API.
 * @param {string | number | undefined} value
 */
export function amount(value) {
  return parseFloat(String(value ?? 0));
}

/** @param {string | undefined} timestamp */
export function instant(timestamp) {
  return timestamp ? Date.parse(timestamp) : undefined;
}
