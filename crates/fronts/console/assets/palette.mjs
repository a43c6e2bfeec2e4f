// The palette. The server says what it offers for what is typed.

import { act } from "./actions.mjs";
import { around, find } from "./dom.mjs";
import { go } from "./page.mjs";

const dialog = find("#palette", HTMLDialogElement);
const input = find("input", HTMLInputElement, dialog);
const list = find("ul", HTMLElement, dialog);

/** Completes when the list is that of what was typed last. */
let offering = Promise.resolve();

export function open() {
  if (document.querySelector("dialog[open]")) return;
  input.value = "";
  dialog.showModal();
  offering = offer();
}

async function offer() {
  const typed = input.value;
  const url = new URL(find("#page", HTMLElement).dataset.link ?? "", location.href);
  url.searchParams.set("q", typed);
  const answer = await fetch(url).catch(() => undefined);
  const offers = answer?.ok ? await answer.text() : "";
  if (input.value !== typed) return;
  list.innerHTML = offers;
  choose(list.firstElementChild);
}

/** @param {Element | null | undefined} offer */
function choose(offer) {
  if (!offer) return;
  for (const other of list.children) other.setAttribute("aria-selected", String(other === offer));
  input.setAttribute("aria-activedescendant", offer.id);
  offer.scrollIntoView({ block: "nearest" });
}

/** @param {Element | null} offer */
function take(offer) {
  if (!(offer instanceof HTMLElement)) return;
  dialog.close();
  if (offer.dataset.href) go(offer.dataset.href);
  else act(offer);
}

export function start() {
  input.addEventListener("input", () => (offering = offer()));
  input.addEventListener("keydown", async (event) => {
    if (event.isComposing || !["ArrowDown", "ArrowUp", "Enter"].includes(event.key)) return;
    event.preventDefault();
    await offering;
    const chosen = list.querySelector("[aria-selected=true]");
    if (event.key === "Enter") take(chosen);
    else choose(event.key === "ArrowUp" ? chosen?.previousElementSibling : chosen?.nextElementSibling);
  });
  dialog.addEventListener("click", (event) => (event.target === dialog ? dialog.close() : take(around(event, "li"))));
  document.addEventListener("click", (event) => around(event, "#search") && open());
}
