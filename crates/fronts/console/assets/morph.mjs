// Makes a document like another one by the least changes, so that focus, scrolling and selection stay.

/** @type {Set<Element>} Elements that stay as they are. */
export const held = new Set();

/**
 * @param {Element} old
 * @param {Element} next Its nodes may be moved into `old`.
 */
export function morph(old, next) {
  // What has `data-own` is filled by a script, and what is typed into belongs to the person.
  const isOwn = old.hasAttribute("data-own");
  if (held.has(old)) return;
  if (!isOwn && old.isEqualNode(next)) return void fill(old);
  attributes(old, next);
  if (isOwn) return;
  children(old, next);
  fill(old);
}

/**
 * @param {Element} old
 * @param {Element} next
 */
function attributes(old, next) {
  /** @param {string} name */
  const isPersons = (name) => name === "open" && old instanceof HTMLDetailsElement;
  for (const name of old.getAttributeNames()) {
    if (!next.hasAttribute(name) && !isPersons(name) && !old.hasAttribute("data-own")) old.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (old.getAttribute(name) !== value && !isPersons(name)) old.setAttribute(name, value);
  }
}

/**
 * Children are paired by their ids, and without one by their order.
 * @param {Element} old
 * @param {Element} next
 */
function children(old, next) {
  const wanted = new Set([...next.children].map((child) => child.id));
  const byId = new Map();
  for (const child of [...old.children].filter((child) => child.id)) {
    if (wanted.has(child.id)) byId.set(child.id, child);
    else child.remove();
  }
  let at = old.firstChild;
  for (const node of [...next.childNodes]) {
    const id = node instanceof Element ? node.id : "";
    const twin = id ? byId.get(id) : at && !(at instanceof Element && at.id) ? at : null;
    byId.delete(id);
    if (twin?.nodeName !== node.nodeName) {
      old.insertBefore(node, at);
      continue;
    }
    // What stands before one with an id is gone. Moving that one instead would take its focus.
    while (at && at !== twin) {
      const gone = at;
      at = at.nextSibling;
      gone.remove();
    }
    if (at) at = at.nextSibling;
    else old.append(twin);
    if (node instanceof Element) morph(twin, node);
    else if (twin.nodeValue !== node.nodeValue) twin.nodeValue = node.nodeValue;
  }
  while (at) {
    const gone = at;
    at = at.nextSibling;
    gone.remove();
  }
}

/**
 * Gives fields the values of their attributes, unless somebody is typing.
 * @param {Element} element
 */
function fill(element) {
  if (element instanceof HTMLInputElement && element !== document.activeElement) {
    if (element.validity.valid) element.value = element.defaultValue;
  } else if (element instanceof HTMLSelectElement) {
    element.selectedIndex = Math.max(0, [...element.options].findIndex((option) => option.defaultSelected));
  }
}
