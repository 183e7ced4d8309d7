// The API lists registries, brokers and integrations by folder.

import { caller } from "../../app/session.js";
import { filterBar, selectField } from "../../ui/form.js";

/** @typedef {import("../../app/page.js").Page} Page */

/** As the command line names the first folder. A folder exists as soon as it holds a registry or broker. */
const DEFAULT_FOLDER = "default";

/**
 * `current` is the folder that the URL names, or else the first. `filter` has no content if there is only one folder.
 * @param {Page} page
 */
export async function loadFolders(page) {
  /** @type {{folderIds?: string[]}} */
  const { folderIds = [] } = await page.get("/mainstay/v1/folders");
  const current = () => page.param("folder") || folderIds[0] || caller().folderId || DEFAULT_FOLDER;
  const ids = [...new Set([...folderIds, current()])];
  const field = selectField({ name: "folder", label: "Folder", value: current(), options: ids.map((id) => [id, id]) });
  return { current, filter: (/** @type {() => unknown} */ changed) => ids.length > 1 && filterBar(page, changed, field) };
}
