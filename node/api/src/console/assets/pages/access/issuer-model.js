// An issuer as the API has it.

import { path } from "../../app/api.js";
import { plural } from "../../ui/format.js";
import { badge } from "../../ui/layout.js";

/** @typedef {{id?: string, publicKey?: string, secret?: string, secretReference?: string}} JwtKey A stored secret is empty. */
/**
 * @typedef {object} JwtTrust
 * @property {JwtKey[]} [keys]
 * @property {string} [jwksUrl]
 * @property {string} [jwksCa]
 * @property {string} [issuer]
 * @property {string} [audience]
 * @property {string} [audienceClaim]
 * @property {string} [aclClaim]
 */
/**
 * @typedef {object} IssuerSpec
 * @property {string} [description]
 * @property {{certificates?: string, ignoreDates?: boolean}} [ca]
 * @property {JwtTrust} [jwt]
 * @property {Record<string, unknown>} [http]
 * @property {Record<string, unknown>} [mqtt]
 * @property {string} [loginField]
 * @property {Record<string, string>} [attributeFields]
 * @property {boolean} [devices]
 * @property {string} [createLimit]
 * @property {string[]} [roles]
 * @property {boolean} [strictAttributes]
 */
/**
 * @typedef {object} Issuer
 * @property {string} id
 * @property {string} spaceId
 * @property {string} name
 * @property {IssuerSpec} spec
 * @property {string} [createdAt]
 * @property {string} [createdIdentities]
 * @property {string} [revokedCertificates]
 * @property {string} [crlNextUpdate]
 * @property {string[]} [jwksKeyIds]
 * @property {string[]} [warnings]
 */

/** @typedef {keyof typeof KINDS} Kind */

export const KINDS = { ca: "Certificate authority", jwt: "JWT signer", http: "HTTP service", mqtt: "Old MQTT broker" };

/**
 * @param {string} spaceId
 * @param {string} name
 */
export function issuerPath(spaceId, name) {
  return path`/mainstay/v1/spaces/${spaceId}/issuers/${name}`;
}

/**
 * @param {string | undefined} spaceId
 * @param {string | undefined} name
 */
export function issuerHref(spaceId, name) {
  return path`#/issuers/${spaceId}/${name}`;
}

/**
 * @param {import("../../app/page.js").Page} page
 * @param {string} spaceId
 */
export async function loadIssuers(page, spaceId) {
  /** @type {{issuers?: Issuer[]}} */
  const { issuers = [] } = await page.get(path`/mainstay/v1/spaces/${spaceId}/issuers`);
  return issuers;
}

/** @param {Issuer} issuer */
export function kindOf({ spec }) {
  return /** @type {Kind} */ (Object.keys(KINDS).find((kind) => kind in spec) ?? "jwt");
}

/** @param {Issuer} issuer */
export function kindName(issuer) {
  return KINDS[kindOf(issuer)];
}

/** @param {Issuer} issuer */
export function warningBadge({ warnings }) {
  return warnings && badge(plural(warnings.length, "warning"), "warning");
}

/**
 * @param {JwtKey} key
 * @param {number} index
 */
export function keyName({ id, publicKey, secretReference }, index) {
  return `${publicKey ? "public key" : "secret"} ${id || index + 1}${secretReference ? ` from ${secretReference}` : ""}`;
}
