// Goes from page to page without loading the document again, and keeps the one that is shown current.

import { around, find } from "./dom.mjs";
import { held, morph } from "./morph.mjs";

/** A form is sent when nothing more is typed for so long. */
const TYPING_MS = 250;
const RETRY_MS = 2000;

/** @type {EventSource | undefined} */
let source;
/** @type {AbortController | undefined} */
let going;
/** The last update, until all of it is shown. */
let newest = "";
let isShown = false;
/** How many parts were left as they were when it was shown. */
let wasUsed = 0;
let timer = 0;
/** @type {(() => void) | undefined} What could not be done while the daemon was away. */
let retry;
let isPressed = false;

/**
 * Shows another page.
 * @param {string | URL} address
 * @param {{ history?: "push" | "replace" | "none", stay?: boolean }} [how] `stay` keeps focus and scrolling.
 */
export async function go(address, { history: entry = "push", stay = false } = {}) {
  const url = new URL(address, location.href);
  clearTimeout(timer);
  retry = undefined;
  going?.abort();
  const mine = (going = new AbortController());
  let text;
  try {
    text = await (await fetch(url, { signal: mine.signal })).text();
  } catch {
    if (!mine.signal.aborted) lose(() => go(url, { history: entry, stay }));
    return;
  } finally {
    if (going === mine) going = undefined;
  }
  if (entry === "push" && url.href !== location.href) history.pushState(null, "", url);
  else if (entry !== "none") history.replaceState(null, "", url);
  const scrolled = history.state;
  show(text, !stay);
  if (!stay) {
    scrollTo(0, 0);
    find("main", HTMLElement).focus({ preventScroll: true });
    reveal();
    if (entry === "none" && scrolled) scrollTo(0, scrolled);
  }
  listen();
}

/** Shows the same page as it is now. */
export function refresh() {
  if (retry) retry();
  else if (!going) go(location.href, { history: "none", stay: true });
}

/**
 * @param {string} text
 * @param {boolean} isOther Whether it is another view, which takes over nothing of this one.
 */
function show(text, isOther) {
  const next = new DOMParser().parseFromString(text, "text/html");
  const page = next.getElementById("page");
  // Without a frame it says that this browser is signed out.
  if (!page) return location.reload();
  newest = "";
  document.title = next.title;
  if (isOther) find("main", HTMLElement).replaceChildren();
  morph(find("#page", HTMLElement), page);
  find("#offline", HTMLElement).hidden = true;
  document.dispatchEvent(new Event("shown"));
}

/** Brings into sight what the address has chosen. */
function reveal() {
  for (const chosen of document.querySelectorAll("aside [aria-current], main :is(li, tr, .span)[aria-current]")) {
    chosen.scrollIntoView({ block: "nearest", inline: "nearest" });
  }
  // A map that is wider than the screen begins with what fails.
  const failing = document.querySelector(".node.bad, .edge.bad rect");
  failing?.closest(".map")?.scrollBy(failing.getBoundingClientRect().right - innerWidth + 32, 0);
}

/** Has the server push this page, while somebody can see it. */
function listen() {
  source?.close();
  if (document.hidden || !("live" in find("#page", HTMLElement).dataset)) return;
  source = new EventSource(`/live?${new URLSearchParams({ of: location.pathname + location.search })}`);
  source.onmessage = (event) => {
    [newest, isShown] = [event.data, false];
    catchUp();
  };
  source.onerror = () => {
    source?.close();
    timer = setTimeout(refresh, RETRY_MS / 4);
  };
}

/** Shows the newest page, but for the parts of it that the person is using. */
function catchUp() {
  if (!newest || going || isPressed) return;
  const used = [...document.querySelectorAll("[data-hold]:is(:hover, :has(:focus-visible)), select:focus:hover")];
  const selection = getSelection();
  const selected = selection?.type === "Range" && selection.getRangeAt(0).commonAncestorContainer;
  const block = selected instanceof Element ? selected : selected && selected.parentElement;
  if (block) used.push(block.closest("[data-hold]") ?? block);
  if (isShown && used.length === wasUsed) return;
  const page = newest;
  used.forEach((element) => held.add(element));
  show(page, false);
  held.clear();
  [newest, isShown, wasUsed] = [used.length ? page : "", true, used.length];
  if (!("live" in find("#page", HTMLElement).dataset)) source?.close();
}

/**
 * The daemon is away.
 * @param {() => void} again What was tried.
 */
function lose(again) {
  source?.close();
  newest = "";
  find("#offline", HTMLElement).hidden = false;
  timer = setTimeout((retry = again), RETRY_MS);
}

/** @param {HTMLFormElement} form */
function send(form) {
  if (!form.checkValidity()) return;
  const url = new URL(form.getAttribute("action") ?? "", location.href);
  for (const [name, value] of new FormData(form)) {
    // The end of a slider of time is the present.
    const field = form.elements.namedItem(name);
    const isNow = field instanceof HTMLInputElement && field.type === "range" && Number(value) >= Date.now();
    if (value && !isNow) url.searchParams.set(name, String(value));
  }
  const isOther = form.closest("aside") !== null;
  go(url, { history: isOther ? "push" : "replace", stay: !isOther });
}

export function start() {
  document.addEventListener("click", (event) => {
    const link = around(event, "a[href^='/']:not([download], [target])");
    if (!link || event.defaultPrevented || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
    event.preventDefault();
    const stay = link.matches("[data-stay], [data-row], .time a");
    go(link.getAttribute("href") ?? "", { stay });
  });
  document.addEventListener("submit", (event) => {
    if (!(event.target instanceof HTMLFormElement) || event.target.method === "dialog") return;
    event.preventDefault();
    send(event.target);
  });
  let typing = 0;
  document.addEventListener("input", (event) => {
    const form = around(event, "#page form");
    if (!(form instanceof HTMLFormElement)) return;
    clearTimeout(typing);
    // An operation is one of the service that was chosen before.
    if (around(event, "[name=service]")) form.querySelector("[name=operation]")?.remove();
    typing = setTimeout(() => form.isConnected && send(form), event.target instanceof HTMLSelectElement ? 0 : TYPING_MS);
  });
  history.scrollRestoration = "manual";
  addEventListener("scrollend", () => going || history.replaceState(scrollY, ""));
  addEventListener("popstate", () => go(location.href, { history: "none" }));
  document.addEventListener("visibilitychange", () => (document.hidden ? source?.close() : refresh()));
  document.addEventListener("pointerdown", () => (isPressed = true));
  for (const name of ["pointerup", "pointercancel", "contextmenu"]) addEventListener(name, () => (isPressed = false));
  for (const name of ["pointerover", "focusin", "selectionchange"]) document.addEventListener(name, catchUp);
  // The address that is sent to a colleague names the app.
  const url = new URL(location.href);
  const app = new URL(find("#page", HTMLElement).dataset.link ?? "", url).searchParams.get("app");
  if (app && !url.searchParams.has("app")) {
    url.searchParams.set("app", app);
    history.replaceState(null, "", url);
  }
  reveal();
  if (history.state) scrollTo(0, history.state);
  listen();
}
