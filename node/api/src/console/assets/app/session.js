// The token of this tab and what its role allows. The node enforces permissions; pages use them only to hide controls.

import { storageKey } from "./storage.js";

/** @typedef {{subject?: string, name?: string, role?: string, folderId?: string, mqttPort?: number, mqttsPort?: number}} Caller */
/** @typedef {"read" | "readPayloads" | "change" | "publish" | "monitor" | "administer"} Action */

/** @type {Record<string, Action[]>} As in api/identity/rights.rs. */
const ACTIONS = {
  admin: ["read", "readPayloads", "change", "publish", "monitor", "administer"],
  editor: ["read", "readPayloads", "change", "publish"],
  operator: ["read", "monitor"],
  viewer: ["read"],
  publisher: ["publish"],
};
const TOKEN_KEY = storageKey("token");
const SSO_KEY = storageKey("sso");

/** @type {Caller} */
let current = {};

/** Emits `start` after signing in, and `end`, whose `detail` is the reason to show on the sign-in page. */
export const sessionEvents = new EventTarget();

export function token() {
  return sessionStorage.getItem(TOKEN_KEY);
}

export function caller() {
  return current;
}

/** Whether the token is from this tab's single sign-on, and not pasted. */
export function isSsoSession() {
  return sessionStorage.getItem(SSO_KEY) !== null;
}

/**
 * @param {string} value
 * @param {boolean} isFromSso
 */
export function storeToken(value, isFromSso) {
  if (isFromSso) sessionStorage.setItem(SSO_KEY, "true");
  else if (value !== token()) sessionStorage.removeItem(SSO_KEY);
  sessionStorage.setItem(TOKEN_KEY, value);
}

/** @param {Caller} value */
export function setCaller(value) {
  current = value;
  sessionEvents.dispatchEvent(new Event("start"));
}

export function signOut(reason = "") {
  sessionStorage.removeItem(TOKEN_KEY);
  sessionStorage.removeItem(SSO_KEY);
  current = {};
  sessionEvents.dispatchEvent(new CustomEvent("end", { detail: reason }));
}

/**
 * Whether the role allows the action in the folders that the token covers.
 * @param {Action} action
 */
export function can(action) {
  return ACTIONS[current.role ?? ""]?.includes(action) ?? false;
}

/** @param {Action} action */
export function canOnAllFolders(action) {
  return can(action) && !current.folderId;
}
