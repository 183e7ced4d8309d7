// One issuer: what it trusts, and which logins it creates.

import { withQuery } from "../../app/api.js";
import { can } from "../../app/session.js";
import { button, copyableBlock } from "../../ui/button.js";
import { capitalize, count, dateTime } from "../../ui/format.js";
import { card, code, columns, facts, pageHeader, withCode } from "../../ui/layout.js";
import { codeLines, pairLines } from "../../ui/lines.js";
import { finding, notice } from "../../ui/states.js";
import { loadAttention } from "../cluster/attention.js";
import { toSpace } from "../resources/kinds.js";
import { findSpace, loadSpaces, spaceTitle } from "../spaces.js";
import { deleteIssuer, editIssuer, revokeCertificates } from "./issuer-editing.js";
import { issuerPath, keyName, kindName, kindOf } from "./issuer-model.js";
import { isService, serviceFacts, testLoginDialog } from "./issuer-service.js";
import { roleLinks } from "./roles.js";

/** @typedef {import("./issuer-model.js").Issuer} Issuer */

/** @param {import("../../app/page.js").Page} page */
export async function issuerPage(page) {
  /** @type {[Issuer, import("../spaces.js").Space[], import("../cluster/attention.js").Attention]} */
  const [issuer, spaces, { items = [] }] = await Promise.all([
    page.get(issuerPath(page.param("space"), page.param("name"))),
    loadSpaces(page),
    loadAttention(page),
  ]);
  const { spec, spaceId } = issuer;
  const space = toSpace(findSpace(spaces, spaceId));
  const kind = kindOf(issuer);
  const header = pageHeader({
    title: issuer.name,
    description: spec.description,
    parents: [[`Issuers of ${spaceTitle(space)}`, withQuery("#/issuers", { space: spaceId })]],
    actions: can("change") && [
      spec.ca && button("Revoke certificates", () => revokeCertificates(issuer)),
      isService(kind) && button("Test a login", () => testLoginDialog(issuer), { icon: "send" }),
      button("Edit", () => editIssuer(page, space, issuer), { icon: "edit" }),
      button("Delete", () => deleteIssuer(issuer), { kind: "danger", icon: "trash" }),
    ],
  });
  const logins = facts([
    ["Authenticates", spec.devices ? "Devices" : "Users"],
    ["Login name from", code(spec.loginField)],
    ["Created logins", `${count(issuer.createdIdentities)} of at most ${count(spec.createLimit)}`],
    !spec.devices && ["Their roles", roleLinks(spaceId, spec.roles)],
    !spec.devices && !isService(kind) && ["Attributes", codeLines(pairLines(spec.attributeFields))],
    ["Names with /", spec.strictAttributes ? "Refused" : "Accepted"],
    ["Added", dateTime(issuer.createdAt)],
  ]);
  const trust = isService(kind) ? serviceFacts(kind, spec) : kind === "ca" ? caFacts(issuer) : jwtFacts(issuer);
  return [
    header,
    items
      .filter((item) => item.spaceId === spaceId && item.issuer === issuer.name)
      .map((item) => finding(item.severity === "ERROR" ? "error" : "warning", item.description ?? "", item.advice)),
    issuer.warnings?.map((warning) => notice("warning", withCode(capitalize(warning)))),
    columns(card({ title: kindName(issuer) }, trust), card({ title: "Logins" }, logins)),
  ];
}

/** @param {Issuer} issuer */
function caFacts({ spec, revokedCertificates, crlNextUpdate }) {
  const rows = facts([
    ["Expired certificates", spec.ca?.ignoreDates ? "Accepted" : "Refused"],
    ["Revoked certificates", count(revokedCertificates)],
    crlNextUpdate !== undefined && ["Next CRL due", dateTime(crlNextUpdate)],
  ]);
  return [rows, copyableBlock(spec.ca?.certificates ?? "", "Copy the CA certificates")];
}

/** @param {Issuer} issuer */
function jwtFacts({ spec: { jwt = {} }, jwksKeyIds }) {
  return facts([
    ["JWKS URL", jwt.jwksUrl && code(jwt.jwksUrl)],
    jwt.jwksUrl !== undefined && ["Fetched keys", codeLines(jwksKeyIds) ?? "None yet"],
    ["Static keys", capitalize(jwt.keys?.map(keyName).join(", ") ?? "")],
    ["Issuer claim", jwt.issuer && code(jwt.issuer)],
    ["Audience", jwt.audience && [code(jwt.audience), jwt.audienceClaim && [" in ", code(jwt.audienceClaim)]]],
    jwt.aclClaim !== undefined && ["Rules from", code(jwt.aclClaim)],
  ]);
}
