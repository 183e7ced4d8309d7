// Browsers keep storage by origin, and a proxy may serve the consoles of several clusters under one.

/**
 * A key that only the console at this path uses, so that no cluster is sent another's token.
 * @param {string} name
 */
export function storageKey(name) {
  return `mainstay.${name}:${new URL(".", location.href).pathname}`;
}
