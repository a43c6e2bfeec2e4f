// Buttons that change something: they ask first, and then say what came of it.

import { around, find } from "./dom.mjs";
import { refresh } from "./page.mjs";

const TOAST_MS = 6000;

let fading = 0;

/**
 * Asks, and does it.
 * @param {HTMLElement | SVGElement} button It has the address in `data-post`, and the question in `data-ask`.
 */
export async function act(button) {
  const { post = "", ask = "" } = button.dataset;
  const dialog = find("#question", HTMLDialogElement);
  find("#asked", HTMLElement).textContent = ask;
  find("[value=yes]", HTMLElement, dialog).textContent = (button.firstElementChild ?? button).textContent;
  dialog.returnValue = "";
  dialog.showModal();
  await new Promise((resolve) => dialog.addEventListener("close", resolve, { once: true }));
  if (dialog.returnValue !== "yes") return;
  try {
    const answer = await fetch(post, { method: "POST" });
    const text = await answer.text();
    const page = new DOMParser().parseFromString(text, "text/html");
    const isPage = answer.headers.get("content-type")?.startsWith("text/html");
    say(isPage ? (page.querySelector("p")?.textContent ?? "") : text, !answer.ok);
  } catch {
    say("The daemon did not respond. The outcome of the action is unknown.", true);
  }
  refresh();
}

/**
 * @param {string} text
 * @param {boolean} isBad
 */
function say(text, isBad) {
  const toast = find("#toast", HTMLElement);
  toast.textContent = text;
  toast.className = isBad ? "bad" : "";
  clearTimeout(fading);
  fading = setTimeout(() => toast.replaceChildren(), isBad ? 2 * TOAST_MS : TOAST_MS);
}

export function start() {
  document.addEventListener("click", (event) => {
    const button = around(event, "button[data-post]");
    if (button) act(button);
  });
}
