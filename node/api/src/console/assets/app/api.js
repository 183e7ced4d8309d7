// Calls the node's JSON API. Responses omit fields that have their default value, and give 64-bit integers as strings.

import { toast } from "../ui/toast.js";
import { signOut, token } from "./session.js";

/** @typedef {Record<string, string | number | boolean | string[] | null | undefined>} Query */

/** Longer than the longest poll of a tail. */
const TIMEOUT_MS = 30_000;

export class ApiError extends Error {
  /**
   * @param {number} status The HTTP status; 0 if the node did not respond.
   * @param {string} message
   */
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/**
 * Whether the same request may succeed later.
 * @param {unknown} error
 */
export function isTemporary(error) {
  return error instanceof ApiError && (error.status === 0 || error.status >= 429);
}

/**
 * A template tag that escapes each value as one segment of a path.
 * @param {TemplateStringsArray} parts
 * @param {...(string | undefined)} values
 */
export function path(parts, ...values) {
  return String.raw({ raw: parts }, ...values.map((value) => encodeURIComponent(value ?? "")));
}

/**
 * Appends the parameters that are not empty.
 * @param {string} address
 * @param {Query} query
 */
export function withQuery(address, query) {
  const parameters = Object.entries(query).flatMap(([name, values]) =>
    [values].flat().flatMap((value) => (value ? [`${name}=${encodeURIComponent(value)}`] : [])),
  );
  return parameters.length > 0 ? `${address}?${parameters.join("&")}` : address;
}

/**
 * @template T
 * @param {string} address
 * @param {Query} [query]
 * @param {AbortSignal} [signal]
 * @returns {Promise<T>}
 */
export function get(address, query = {}, signal) {
  return send("GET", withQuery(address, query), undefined, signal);
}

/**
 * Throws an `ApiError`, or the reason of `signal`. A rejected token ends the session.
 * @template T
 * @param {"GET" | "POST" | "PATCH" | "DELETE"} method
 * @param {string} address
 * @param {object} [body]
 * @param {AbortSignal} [signal]
 * @param {number} [timeoutMs]
 * @returns {Promise<T>}
 */
export async function send(method, address, body, signal, timeoutMs = TIMEOUT_MS) {
  return (await request(token() ?? "", method, address, body, { signal, timeoutMs })).body;
}

/**
 * Reads a registry, broker or device, with the tag that `patchIfMatch` takes.
 * @template T
 * @param {string} address
 * @returns {Promise<T & {etag: string}>}
 */
export async function getWithEtag(address) {
  const { body, headers } = await request(token() ?? "", "GET", address, undefined, {});
  // A proxy that compresses marks the tag as weak.
  return { ...body, etag: headers.get("etag")?.replace(/^W\//, "") };
}

/**
 * @param {string} address
 * @param {object} body
 * @param {string | undefined} etag
 */
export function patchIfMatch(address, body, etag) {
  return request(token() ?? "", "PATCH", address, body, { etag });
}

/**
 * As `send`, for signing in. A refusal ends no session.
 * @template T
 * @param {"GET" | "POST"} method
 * @param {string} address
 * @param {object} [body]
 * @returns {Promise<T>}
 */
export async function sendWithoutToken(method, address, body) {
  return (await request(undefined, method, address, body, {})).body;
}

/**
 * @param {string | undefined} bearer
 * @param {string} method
 * @param {string} address
 * @param {object | undefined} body
 * @param {{signal?: AbortSignal | undefined, timeoutMs?: number, etag?: string | undefined}} options
 * @returns {Promise<{body: any, headers: Headers}>}
 */
async function request(bearer, method, address, body, { signal, timeoutMs = TIMEOUT_MS, etag }) {
  const timeout = AbortSignal.timeout(timeoutMs);
  let response, text;
  try {
    // Relative to /console/, so that a proxy may serve the node under a prefix.
    response = await fetch(`..${address}`, {
      method,
      headers: {
        ...(bearer && { authorization: `Bearer ${bearer}` }),
        ...(etag && { "if-match": etag }),
        "content-type": "application/json",
      },
      body: body ? JSON.stringify(body) : null,
      cache: "no-store",
      signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
    });
    text = await response.text();
  } catch {
    signal?.throwIfAborted();
    throw new ApiError(0, "The node did not respond. Check that it is running and reachable.");
  }
  const warnings = response.headers.get("mainstay-warning");
  if (warnings) toast(`Warning: ${decodeURIComponent(warnings)}.`, "warning");
  const isJson = response.headers.get("content-type")?.startsWith("application/json");
  if (response.ok && isJson) return { body: JSON.parse(text), headers: response.headers };
  const message = (isJson && JSON.parse(text).message) || `Unexpected response with HTTP status ${response.status}.`;
  if (response.status === 401 && bearer === token()) signOut(message);
  throw new ApiError(response.status, message);
}
