// Builds and updates elements. A string always becomes a text node, so nothing that a device sends can become markup.

/** @typedef {Node | string | number | false | null | undefined} Content */
/** @typedef {Content | Child[]} Child */
/** @typedef {(event: Event) => unknown} Listener */
/**
 * `onclick` and the like take listeners. `true` sets an empty attribute; `false` and `undefined` set none.
 * @typedef {Record<string, string | number | boolean | undefined | Listener>} Attributes
 */

/** @type {WeakMap<EventTarget, Map<string, Listener>>} */
const listeners = new WeakMap();
let lastId = 0;

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Attributes} [attributes]
 * @param {...Child} children
 */
export function h(tag, attributes = {}, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/**
 * @param {keyof SVGElementTagNameMap} tag
 * @param {Attributes} [attributes]
 * @param {...Child} children
 */
export function svg(tag, attributes = {}, ...children) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

export function uniqueId() {
  return `id-${++lastId}`;
}

/**
 * Makes the children of `parent` equal to `children`, keeping the existing nodes and so the focus, selection and scroll
 * positions. Elements are matched by `data-key`, otherwise by position.
 *
 * The new nodes may be discarded: listeners must use `event.currentTarget`, and inputs belong outside of `parent`.
 * @param {Element} parent
 * @param {...Child} children
 */
export function patch(parent, ...children) {
  patchChildren(parent, nodes(children));
}

/**
 * @template {Element} E
 * @param {E} element
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
function fill(element, attributes, children) {
  /** @type {Map<string, Listener>} */
  const own = new Map();
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") own.set(name.slice("on".length), value);
    else if (value !== false && value !== undefined) element.setAttribute(name, value === true ? "" : String(value));
  }
  listen(element, own);
  element.append(...nodes(children));
  return element;
}

/**
 * @param {Element} element
 * @param {Map<string, Listener>} own
 */
function listen(element, own) {
  listeners.set(element, own);
  for (const type of own.keys()) element.addEventListener(type, dispatch);
}

/** @param {Event} event */
function dispatch(event) {
  if (event.currentTarget) listeners.get(event.currentTarget)?.get(event.type)?.(event);
}

/**
 * @param {Child[]} children
 * @returns {Node[]}
 */
function nodes(children) {
  return children.flatMap((child) => {
    if (Array.isArray(child)) return nodes(child);
    if (child instanceof Node) return [child];
    if (child === false || child === null || child === undefined || child === "") return [];
    return [document.createTextNode(String(child))];
  });
}

/**
 * @param {Element} parent
 * @param {Node[]} wanted
 */
function patchChildren(parent, wanted) {
  const unused = new Set(/** @type {Iterable<Node>} */ (parent.childNodes));
  const byIdentity = Map.groupBy(unused, identity);
  const result = wanted.map((next) => {
    const current = unused.has(next) ? next : byIdentity.get(identity(next))?.shift();
    if (!current || !unused.delete(current)) return next;
    if (current !== next) patchNode(current, next);
    return current;
  });
  for (const node of unused) parent.removeChild(node);
  // Moving a node clears its focus and selection, so the others move around it.
  const pinned = result.find((node) => node.contains(document.activeElement)) ?? result.find(isSelected);
  let position = parent.firstChild;
  for (const node of result) {
    if (node === position || (node === pinned && node.parentNode === parent)) position = node.nextSibling;
    else parent.insertBefore(node, position);
  }
}

/**
 * @param {Node} current
 * @param {Node} next
 */
function patchNode(current, next) {
  if (current instanceof Element && next instanceof Element) {
    for (const name of current.getAttributeNames()) {
      if (!next.hasAttribute(name)) current.removeAttribute(name);
    }
    for (const { name, value } of next.attributes) {
      if (current.getAttribute(name) !== value) current.setAttribute(name, value);
    }
    listen(current, listeners.get(next) ?? new Map());
    patchChildren(current, [...next.childNodes]);
  } else if (current.nodeValue !== next.nodeValue && !isSelected(current)) {
    current.nodeValue = next.nodeValue;
  }
}

/** @param {Node} node */
function identity(node) {
  return node instanceof Element ? `${node.nodeName} ${node.getAttribute("data-key") ?? ""}` : node.nodeName;
}

/** @param {Node} node */
function isSelected(node) {
  const selection = getSelection();
  return selection !== null && !selection.isCollapsed && selection.containsNode(node, true);
}
