// The dialogs that create, edit and delete an issuer, and that revoke its certificates.

import { send, withQuery } from "../../app/api.js";
import { navigate, reload } from "../../app/router.js";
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
 * @param {Issuer | undefined} issuer Absent to create one.
 */
export async function editIssuer(page, space, issuer) {
  const spec = issuer?.spec ?? {};
  const roles = new RoleChoice(await loadRoles(page, space.id), spec.roles ?? []);
  const trustFields = (/** @type {string} */ kind) => {
    if (isService(kind)) return [serviceFields(kind, spec), strictField(spec)];
    return [
      kind === "ca" ? caFields(spec) : jwtFields(spec),
      section("Attributes", attributesField(spec), strictField(spec)),
      space.kind === REGISTRY && checkbox({ name: "devices", label: "Authenticate devices instead of users", checked: spec.devices }),
    ];
  };
  const storedKind = issuer && kindOf(issuer);
  let name = issuer?.name ?? "";
  const isSaved = await formDialog({
    title: `${issuer ? `Edit ${name} of` : "Create issuer in"} ${spaceTitle(space)}`,
    action: issuer ? "Save" : "Create",
    fields: [
      !issuer && accessNameField(),
      descriptionField(spec.description),
      storedKind ? trustFields(storedKind) : selectWithFields({ name: "kind", label: "Kind", options: Object.entries(KINDS) }, trustFields),
      textField({
        name: "createLimit",
        label: "Logins to create",
        value: spec.createLimit,
        hint: "How many unknown names get a login at their first connection, with the roles below. Default: none.",
        attributes: { type: "number", min: 0 },
      }),
      roles.element,
    ],
    submit: async (values) => {
      name = issuer?.name ?? values("name");
      // The API would replace it.
      if (!issuer && (await loadIssuers(page, space.id)).some((other) => other.name === name))
        throw new Error(`The issuer ${name} already exists.`);
      await send("POST", issuerPath(space.id, name), { spec: specOf(values, storedKind ?? values("kind"), spec) });
    },
  });
  if (isSaved && !page.signal.aborted) navigate(issuerHref(space.id, name));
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

/** @param {IssuerSpec} spec */
function caFields({ ca, loginField }) {
  const hint = "cn (default), san.dns, san.email, san.uri, o, ou or serial_number.";
  return [
    textArea({
      name: "certificates",
      label: "CA certificates",
      value: ca?.certificates,
      hint: "In PEM.",
      attributes: { ...PEM, required: true },
    }),
    checkbox({ name: "ignoreDates", label: "Accept expired certificates", checked: ca?.ignoreDates }),
    textField({ name: "loginField", label: "Login name from", value: loginField, hint }),
  ];
}

/** @param {IssuerSpec} spec */
function jwtFields({ jwt = {}, loginField }) {
  const stored = jwt.keys?.map((key, index) => checkbox({ name: `keep${index}`, label: `Keep ${keyName(key, index)}`, checked: true }));
  return [
    textField({ name: "jwksUrl", label: "JWKS URL", value: jwt.jwksUrl, hint: "Or add a static key below." }),
    textField({
      name: "issuer",
      label: "Issuer claim",
      value: jwt.issuer,
      hint: "The value of iss. Required with a JWKS URL, like the audience.",
    }),
    textField({ name: "audience", label: "Audience", value: jwt.audience }),
    textField({ name: "loginField", label: "Login name from", value: loginField, hint: "A claim. Default: sub." }),
    stored,
    section(
      "Add a static key",
      textArea({ name: "publicKey", label: "Public key", hint: "PEM, a JWK or a JWK set.", attributes: PEM }),
      secretField({ name: "secret", label: "HMAC secret" }),
      referenceHint(),
      textField({ name: "keyId", label: "Key ID", hint: "If set, the key verifies only tokens with this kid or without one." }),
    ),
    section(
      "More JWT settings",
      textField({ name: "audienceClaim", label: "Audience claim", value: jwt.audienceClaim, hint: "Default: aud." }),
      textField({ name: "aclClaim", label: "Rules from", value: jwt.aclClaim, hint: "A claim with an acl list in EMQX’s format." }),
      textArea({
        name: "jwksCa",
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
 * @param {IssuerSpec} stored Keeps the settings that the form does not have.
 */
function specOf(values, kind, stored) {
  return {
    ...stored,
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
  if (isService(kind)) return serviceOf(kind, values, stored);
  if (kind === "ca") return { certificates: values("certificates"), ignoreDates: values("ignoreDates") !== "" };
  return jwtOf(values, stored.jwt ?? {});
}

/**
 * @param {Values} values
 * @param {import("./issuer-model.js").JwtTrust} stored
 */
function jwtOf(values, stored) {
  const keys = (stored.keys ?? []).filter((_, index) => values(`keep${index}`));
  const id = values("keyId").trim();
  if (values("publicKey").trim()) keys.push({ id, publicKey: values("publicKey") });
  if (values("secret")) keys.push({ id, secret: encodePayload(values("secret")) });
  const texts = ["jwksUrl", "jwksCa", "issuer", "audience", "audienceClaim", "aclClaim"].map((name) => [name, values(name).trim()]);
  return { ...stored, ...Object.fromEntries(texts), keys };
}
