// Single sign-on: the authorization code flow with PKCE. Its state stays in this tab, so any node can finish it.

import { ApiError, send, sendWithoutToken } from "./api.js";
import { isSsoSession, signOut, token } from "./session.js";
import { storageKey } from "./storage.js";

/** @typedef {{authorizationEndpoint: string, clientId: string, redirectUrl: string, scopes: string[], issuer: string, sendsIssuer?: boolean}} Settings */
/** @typedef {{state: string, nonce: string, verifier: string, page: string, issuer: string, sendsIssuer: boolean}} Flow */

const FLOW_KEY = storageKey("flow");
/** As the query, it begins a sign-in. */
const BEGIN = "sso";

/** @returns {Promise<Settings>} */
function settings() {
  return sendWithoutToken("GET", "/mainstay/v1/oidc");
}

/** Also while the provider is down, so that the button can say so. */
export function isSsoOffered() {
  const isDown = (/** @type {unknown} */ error) => error instanceof ApiError && [429, 503].includes(error.status);
  return settings().then(() => true, isDown);
}

/** Leaves for the provider. */
export async function beginSso() {
  const { authorizationEndpoint, clientId, redirectUrl, scopes, issuer, sendsIssuer = false } = await settings();
  // The provider returns to that console, which has its own session storage.
  if (!isThisConsole(redirectUrl)) return location.assign(`${redirectUrl}?${BEGIN}${location.hash}`);
  /** @type {Flow} */
  const flow = { state: random(), nonce: random(), verifier: random(), page: location.hash, issuer, sendsIssuer };
  const challenge = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(flow.verifier));
  const target = new URL(authorizationEndpoint);
  const parameters = {
    response_type: "code",
    client_id: clientId,
    redirect_uri: redirectUrl,
    scope: scopes.join(" "),
    state: flow.state,
    nonce: flow.nonce,
    code_challenge: base64url(new Uint8Array(challenge)),
    code_challenge_method: "S256",
  };
  for (const [name, value] of Object.entries(parameters)) target.searchParams.set(name, value);
  sessionStorage.setItem(FLOW_KEY, JSON.stringify(flow));
  location.assign(target);
}

/** If the provider has sent the browser here, returns the new API token, or throws why there is none. */
export async function continueSso() {
  const response = new URLSearchParams(location.search);
  if (!response.has("code") && !response.has("error") && !response.has(BEGIN)) return undefined;
  /** @type {Flow | null} */
  const flow = JSON.parse(sessionStorage.getItem(FLOW_KEY) ?? "null");
  sessionStorage.removeItem(FLOW_KEY);
  history.replaceState(null, "", location.pathname + (response.has(BEGIN) ? location.hash : (flow?.page ?? "")));
  if (response.has(BEGIN)) {
    // Otherwise a proxy that redirects would cause a loop.
    if (isThisConsole((await settings()).redirectUrl)) await beginSso();
    return undefined;
  }
  if (!flow || response.get("state") !== flow.state) throw new Error("This sign-in did not begin in this tab. Sign in again.");
  if ((flow.sendsIssuer || response.has("iss")) && response.get("iss") !== flow.issuer) {
    throw new Error(`The response is not from ${flow.issuer}. Sign in again.`);
  }
  if (response.has("error")) {
    throw new Error(
      `The provider refused the sign-in: ${[response.get("error"), response.get("error_description")].filter(Boolean).join(": ")}`,
    );
  }
  const request = { code: response.get("code"), codeVerifier: flow.verifier, nonce: flow.nonce };
  /** @type {{token: string}} */
  const session = await sendWithoutToken("POST", "/mainstay/v1/oidc:exchange", request);
  // Otherwise the replaced session would outlive Sign out.
  if (isSsoSession()) await revoke().catch(() => undefined);
  return session.token;
}

/** Revokes the token. If that fails, the tab stays signed in, so that the person can try again. */
export async function endSsoSession() {
  try {
    await revoke();
  } catch (error) {
    // Otherwise it has ended already.
    if (!(error instanceof ApiError && [401, 404].includes(error.status))) throw error;
  }
  signOut();
}

/** @param {string} url */
function isThisConsole(url) {
  return new URL(".", url).href === new URL(".", location.href).href;
}

function revoke() {
  return send("POST", "/iam/v1/tokens:revoke", { iamToken: token() });
}

function random() {
  return base64url(crypto.getRandomValues(new Uint8Array(32)));
}

/** @param {Uint8Array} bytes */
function base64url(bytes) {
  return btoa(String.fromCharCode(...bytes))
    .replaceAll("+", "-")
    .replaceAll("/", "_")
    .replaceAll("=", "");
}
