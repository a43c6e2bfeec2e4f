// What the pointer does on charts: it reads values, on all of them at the same time, and drags over a time to see.

import { around, find, make } from "./dom.mjs";
import { go } from "./page.mjs";

/** @typedef {{ first: number, step: number, times: string[], lines: [string, string, string[]][] }} Readings */

/** A shorter drag, as a part of the width, is a click. */
const DRAG_MIN = 0.02;

/** @type {{ plot: HTMLElement | SVGElement, from: number } | undefined} */
let drag;

/**
 * Where the pointer is in a plot, from 0 to 1.
 * @param {Element} plot
 * @param {PointerEvent} event
 */
function place(plot, event) {
  const { left, width } = plot.getBoundingClientRect();
  return Math.min(1, Math.max(0, (event.clientX - left) / width));
}

/**
 * The time there, in milliseconds since the Unix epoch.
 * @param {HTMLElement | SVGElement} plot
 * @param {number} part
 */
function time(plot, part) {
  const [since, until] = [Number(plot.dataset.since), Number(plot.dataset.until)];
  return since + (until - since) * part;
}

/** @param {PointerEvent} event */
function point(event) {
  const plot = drag?.plot ?? around(event, ".plot");
  const reading = find("#reading", HTMLElement);
  const { style } = document.body;
  if (!plot && !style.getPropertyValue("--pointing")) return;
  style.setProperty("--pointing", plot ? "block" : "");
  reading.hidden = true;
  if (!plot) return;
  const at = place(plot, event);
  style.setProperty("--from", `${100 * Math.min(at, drag?.from ?? at)}%`);
  style.setProperty("--span", `${100 * Math.abs(at - (drag?.from ?? at))}%`);
  if (!plot.dataset.readings || around(event, ".mark")) return;
  /** @type {Readings} */
  const { first, step, times, lines } = JSON.parse(plot.dataset.readings);
  const index = Math.min(times.length - 1, Math.floor((time(plot, at) - first) / step));
  const rows = lines.map(([name, tone, values]) => make("div", "", make("b", "", values[index]), make("i", `key ${tone}`), name));
  reading.replaceChildren(make("div", "faint", times[index]), ...rows);
  reading.hidden = false;
  const left = event.clientX + 16 + reading.offsetWidth < innerWidth ? event.clientX + 16 : event.clientX - 16 - reading.offsetWidth;
  Object.assign(reading.style, { left: `${Math.max(0, left)}px`, top: `${event.clientY + 12}px` });
}

/** @param {PointerEvent} event */
function release(event) {
  if (!drag) return;
  const { plot, from } = drag;
  const to = place(plot, event);
  drag = undefined;
  point(event);
  if (Math.abs(to - from) < DRAG_MIN) return;
  const [since, until] = [time(plot, Math.min(from, to)), time(plot, Math.max(from, to))];
  const url = new URL(location.href);
  url.searchParams.set("range", `${Math.max(10, Math.round((until - since) / 1000))}s`);
  url.searchParams.set("until", String(Math.round(until)));
  url.searchParams.delete("before");
  go(url, { stay: true });
}

export function start() {
  document.addEventListener("pointermove", point);
  document.addEventListener("pointerup", release);
  document.addEventListener("pointercancel", () => (drag = undefined));
  document.addEventListener("pointerdown", (event) => {
    const plot = around(event, ".plot");
    if (plot && event.button === 0 && event.pointerType === "mouse" && !around(event, "a")) drag = { plot, from: place(plot, event) };
  });
}
