// The folders that the token may read. Each is a tenant.

import { caller } from "../../app/session.js";
import { selectField } from "../../ui/form.js";

/** @typedef {import("../../app/page.js").Page} Page */

/** As the command line names the first folder. A folder exists as soon as it holds a registry or broker. */
const DEFAULT_FOLDER = "default";

/** @param {Page} page */
export async function loadFolderIds(page) {
  /** @type {{folderIds?: string[]}} */
  const { folderIds = [] } = await page.get("/mainstay/v1/folders");
  return folderIds;
}

/**
 * The filter `folder`, which is empty for all; nothing if there is no choice.
 * @param {Page} page
 * @param {string[]} folderIds
 */
export function folderField(page, folderIds) {
  const value = page.param("folder");
  const ids = [...new Set([...folderIds, value])].filter(Boolean);
  /** @type {[string, string][]} */
  const options = ids.map((id) => [id, id]);
  return ids.length > 1 && selectField({ name: "folder", label: "Folder", value, options: [["", "All"], ...options] });
}

/**
 * Where a new resource goes unless the user names another folder. Empty if the user must choose.
 * @param {Page} page
 * @param {string[]} folderIds
 */
export function proposedFolder(page, folderIds) {
  return caller().folderId || page.param("folder") || (folderIds.length > 1 ? "" : (folderIds[0] ?? DEFAULT_FOLDER));
}
