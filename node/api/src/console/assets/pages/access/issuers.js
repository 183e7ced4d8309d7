// The issuers of a registry or broker.

import { can } from "../../app/session.js";
import { createButton } from "../../ui/button.js";
import { filterBar, searchField, toolbar } from "../../ui/form.js";
import { count } from "../../ui/format.js";
import { card, code, link, twoLines } from "../../ui/layout.js";
import { amount, matching } from "../../ui/sorting.js";
import { unlessSearched } from "../../ui/states.js";
import { pagedTable } from "../../ui/table.js";
import { createIssuer } from "./issuer-editing.js";
import { issuerHref, kindName, loadIssuers, warningBadge } from "./issuer-model.js";

/**
 * @param {import("../../app/page.js").Page} page
 * @param {() => import("../resources/kinds.js").Space} space
 * @param {import("../../ui/dom.js").Child} spaceField The filter that changes `space`.
 */
export function issuersList(page, space, spaceField) {
  const list = pagedTable(page, {
    label: "Issuers",
    load: async () => ({
      rows: matching(await loadIssuers(page, space().id), page.param("issuer"), (issuer) => [issuer.name, issuer.spec.description]),
    }),
    key: (issuer) => issuer.id,
    sortedBy: "Name",
    empty: unlessSearched(page, "issuer", {
      icon: "issuer",
      title: "No issuers yet",
      text: "With an issuer, clients log in with a certificate, a JWT, or a password that your HTTP service or old broker checks.",
    }),
    columns: [
      {
        title: "Name",
        sort: (issuer) => issuer.name,
        cell: (issuer) =>
          twoLines([link(issuerHref(issuer.spaceId, issuer.name), issuer.name), " ", warningBadge(issuer)], issuer.spec.description),
      },
      { title: "Kind", sort: kindName, cell: kindName },
      { title: "Authenticates", cell: ({ spec }) => (spec.devices ? "Devices" : "Users") },
      { title: "Login name from", minor: true, cell: ({ spec }) => code(spec.loginField) },
      {
        title: "Created logins",
        kind: "number",
        sort: (issuer) => amount(issuer.createdIdentities),
        cell: ({ createdIdentities, spec }) => [count(createdIdentities), spec.createLimit && ` of ${count(spec.createLimit)}`],
      },
    ],
  });
  const filters = filterBar(page, list.reset, searchField(page, "issuer", "Name"), spaceField);
  return [toolbar(filters, can("change") && createButton("issuer", () => createIssuer(page, space()))), card({}, list.element)];
}
