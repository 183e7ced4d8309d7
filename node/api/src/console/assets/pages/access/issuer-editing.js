// The dialogs that create, edit and delete an issuer, and that revoke its certificates.

import { send, withQuery } from "../../app/api.js";
import { navigate, reload } from "../../app/router.js";
import { editDialog } from "../../ui/changes.js";
import { confirmDialog, formDialog } from "../../ui/dialog.js";
import { checkbox, section, selectWithFields, textArea, textField } from "../../ui/form.js";
import { pairLines, parsePairs } from "../../ui/lines.js";
import { encodePayload } from "../../ui/payload.js";
import { referenceHint, secretField } from "../../ui/settings.js";
import { toast } from "../../ui/toast.js";
import { descriptionField } from "../resources/editing.js";
import { REGISTRY } from "../resources/kinds.js";
import { spaceTitle } from "../spaces.js";
import { issuerHref, issuerPath, keyName, kindOf, KINDS, loadIssuers } from "./issuer-model.js";
import { isService, serviceFields, serviceOf } from "./issuer-service.js";
import { parseRoles, RoleChoice } from "./role-choice.js";
import { accessNameField, loadRoles } from "./roles.js";

/** @typedef {import("./issuer-model.js").Issuer} Issuer */
/** @typedef {import("./issuer-model.js").IssuerSpec} IssuerSpec */
/** @typedef {import("../../ui/form.js").Values} Values */

const PEM = { rows: 4, class: "mono" };

/**
 * @param {import("../../app/page.js").Page} page
 * @param {import("../resources/kinds.js").Space} space
 */
export async function createIssuer(page, space) {
  const kindField = selectWithFields({ name: "kind", label: "Kind", options: Object.entries(KINDS) }, (kind) =>
    trustFields(space, kind, {}),
  );
  let name = "";
  const isCreated = await formDialog({
    title: `Create issuer in ${spaceTitle(space)}`,
    action: "Create",
    fields: [accessNameField(), descriptionField(), kindField, creationFields(await loadRoles(page, space.id), {})],
    submit: async (values) => {
      name = values("name");
      // The API would change it.
      if ((await loadIssuers(page, space.id)).some((other) => other.name === name)) throw new Error(`The issuer ${name} already exists.`);
      await send("POST", issuerPath(space.id, name), { spec: specOf(values, values("kind"), {}) });
    },
  });
  if (isCreated && !page.signal.aborted) navigate(issuerHref(space.id, name));
}

/**
 * @param {import("../../app/page.js").Page} page
 * @param {import("../resources/kinds.js").Space} space
 * @param {Issuer} issuer
 */
export async function editIssuer(page, space, issuer) {
  const [address, kind, roles] = [issuerPath(space.id, issuer.name), kindOf(issuer), await loadRoles(page, space.id)];
  const isSaved = await editDialog({
    title: `Edit ${issuer.name} of ${spaceTitle(space)}`,
    stored: issuer,
    load: () => page.get(address),
    fields: ({ spec }) => [descriptionField(spec.description), trustFields(space, kind, spec), creationFields(roles, spec)],
    save: (values, changed, current) => {
      if (kindOf(current) !== kind) throw new Error("Not saved: the issuer was replaced elsewhere. Reload the page to see it.");
      return send("POST", address, { spec: specOf(values, kind, issuer.spec), updateMask: changed.join(",") });
    },
  });
  if (isSaved) reload();
}

/** @param {Issuer} issuer */
export async function revokeCertificates({ spaceId, name }) {
  const hint = "In PEM, signed by one of the issuer’s CAs. This closes the connections of its certificates, and cannot be undone.";
  const attributes = { rows: 9, class: "mono", required: true, placeholder: "-----BEGIN X509 CRL-----" };
  const isRevoked = await formDialog({
    title: "Revoke certificates",
    action: "Revoke",
    destructive: true,
    fields: textArea({ name: "crl", label: "Certificate revocation list", hint, attributes }),
    submit: (values) => send("POST", `${issuerPath(spaceId, name)}:revoke`, { crl: encodePayload(values("crl")) }),
  });
  if (isRevoked) reload();
}

/** @param {Issuer} issuer */
export async function deleteIssuer({ spaceId, name }) {
  const text = "This closes its connections. The users and devices that it has created stay.";
  if (!(await confirmDialog({ title: `Delete ${name}?`, text, action: "Delete", submit: () => send("DELETE", issuerPath(spaceId, name)) })))
    return;
  toast(`Deleted ${name}`);
  navigate(withQuery("#/issuers", { space: spaceId }));
}

/**
 * @param {import("../resources/kinds.js").Space} space
 * @param {string} kind
 * @param {IssuerSpec} spec
 */
function trustFields(space, kind, spec) {
  if (isService(kind)) return [serviceFields(kind, spec), strictField(spec)];
  return [
    kind === "ca" ? caFields(spec) : jwtFields(spec),
    section("Attributes", attributesField(spec), strictField(spec)),
    space.kind === REGISTRY && checkbox({ name: "devices", label: "Authenticate devices instead of users", checked: spec.devices }),
  ];
}

/**
 * @param {import("./roles.js").Role[]} roles
 * @param {IssuerSpec} spec
 */
function creationFields(roles, spec) {
  const limit = textField({
    name: "createLimit",
    label: "Logins to create",
    value: spec.createLimit,
    hint: "How many unknown names get a login at their first connection, with the roles below. Default: none.",
    attributes: { type: "number", min: 0 },
  });
  return [limit, new RoleChoice(roles, spec.roles ?? []).element];
}

/** @param {IssuerSpec} spec */
function caFields({ ca, loginField }) {
  const hint = "cn (default), san.dns, san.email, san.uri, o, ou or serial_number.";
  return [
    textArea({
      name: "ca.certificates",
      label: "CA certificates",
      value: ca?.certificates,
      hint: "In PEM.",
      attributes: { ...PEM, required: true },
    }),
    checkbox({ name: "ca.ignoreDates", label: "Accept expired certificates", checked: ca?.ignoreDates }),
    textField({ name: "loginField", label: "Login name from", value: loginField, hint }),
  ];
}

/** @param {IssuerSpec} spec */
function jwtFields({ jwt = {}, loginField }) {
  const stored = jwt.keys?.map((key, index) =>
    checkbox({
      name: `jwt.keys:keep${index}`,
      label: `Keep ${keyName(key, index)}`,
      checked: true,
      attributes: { value: JSON.stringify(key) },
    }),
  );
  return [
    textField({ name: "jwt.jwksUrl", label: "JWKS URL", value: jwt.jwksUrl, hint: "Or add a static key below." }),
    textField({
      name: "jwt.issuer",
      label: "Issuer claim",
      value: jwt.issuer,
      hint: "The value of iss. Required with a JWKS URL, like the audience.",
    }),
    textField({ name: "jwt.audience", label: "Audience", value: jwt.audience }),
    textField({ name: "loginField", label: "Login name from", value: loginField, hint: "A claim. Default: sub." }),
    stored,
    section(
      "Add a static key",
      textArea({ name: "jwt.keys:publicKey", label: "Public key", hint: "PEM, a JWK or a JWK set.", attributes: PEM }),
      secretField({ name: "jwt.keys:secret", label: "HMAC secret" }),
      referenceHint(),
      textField({ name: "jwt.keys:keyId", label: "Key ID", hint: "If set, the key verifies only tokens with this kid or without one." }),
    ),
    section(
      "More JWT settings",
      textField({ name: "jwt.audienceClaim", label: "Audience claim", value: jwt.audienceClaim, hint: "Default: aud." }),
      textField({ name: "jwt.aclClaim", label: "Rules from", value: jwt.aclClaim, hint: "A claim with an acl list in EMQX’s format." }),
      textArea({
        name: "jwt.jwksCa",
        label: "CA of the JWKS URL",
        value: jwt.jwksCa,
        hint: "In PEM. Default: the system’s CAs.",
        attributes: PEM,
      }),
    ),
  ];
}

/** @param {IssuerSpec} spec */
function attributesField({ attributeFields }) {
  const [value, hint] = [pairLines(attributeFields).join("\n"), "One ATTRIBUTE=FIELD on each line. Each login sets them."];
  return textArea({ name: "attributeFields", label: "Attributes of users", value, hint, attributes: { rows: 2, class: "mono" } });
}

/** @param {IssuerSpec} spec */
function strictField({ strictAttributes }) {
  return checkbox({ name: "strictAttributes", label: "Refuse names and attributes that contain /", checked: strictAttributes });
}

/**
 * @param {Values} values
 * @param {string} kind
 * @param {IssuerSpec} stored
 */
function specOf(values, kind, stored) {
  return {
    [kind]: trustOf(values, kind, stored),
    description: values("description"),
    loginField: values("loginField").trim(),
    devices: values("devices") !== "",
    createLimit: values("createLimit") || "0",
    roles: parseRoles(values("roles")),
    attributeFields: parsePairs(values("attributeFields"), "Attributes of users"),
    strictAttributes: values("strictAttributes") !== "",
  };
}

/**
 * @param {Values} values
 * @param {string} kind
 * @param {IssuerSpec} stored
 */
function trustOf(values, kind, stored) {
  if (isService(kind)) return serviceOf(kind, values);
  if (kind === "ca") return { certificates: values("ca.certificates"), ignoreDates: values("ca.ignoreDates") !== "" };
  return jwtOf(values, stored.jwt ?? {});
}

/**
 * @param {Values} values
 * @param {import("./issuer-model.js").JwtTrust} stored
 */
function jwtOf(values, stored) {
  const keys = (stored.keys ?? []).filter((_, index) => values(`jwt.keys:keep${index}`));
  const id = values("jwt.keys:keyId").trim();
  if (values("jwt.keys:publicKey").trim()) keys.push({ id, publicKey: values("jwt.keys:publicKey") });
  if (values("jwt.keys:secret")) keys.push({ id, secret: encodePayload(values("jwt.keys:secret")) });
  const texts = ["jwksUrl", "jwksCa", "issuer", "audience", "audienceClaim", "aclClaim"].map((name) => [
    name,
    values(`jwt.${name}`).trim(),
  ]);
  return { ...Object.fromEntries(texts), keys };
}
