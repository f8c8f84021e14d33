// Loads the page again every few seconds, and changes only what differs. Focus, selections, scrolling and typed text
// therefore stay. The server renders everything, and all pages work without this script.
/* eslint-env browser */
"use strict";

const INTERVAL = 3000; // milliseconds
// After a slow page, it waits this many times as long, so that an open tab keeps the database busy for 10% of the time at most.
const REST_FACTOR = 9;
const DOUBLE_CLICK = 20_000; // milliseconds, which outlast the slowest action

let submittedAt = 0;
document.addEventListener("submit", () => (submittedAt = Date.now()));

/**
 * An element is reused only for one with the same key. A focused button thus never comes to stand for another event.
 * @param {Node} node
 */
function keyOf(node) {
  if (!(node instanceof Element)) return node.nodeName;
  return `${node.nodeName} ${["data-key", "action", "href", "name"].map((name) => node.getAttribute(name)).find(Boolean)}`;
}

/**
 * @param {Element} shown
 * @param {Element} fresh
 */
function updateAttributes(shown, fresh) {
  // The user opens and closes a <details>.
  for (const { name } of [...shown.attributes]) if (name !== "open" && !fresh.hasAttribute(name)) shown.removeAttribute(name);
  for (const { name, value } of fresh.attributes) if (shown.getAttribute(name) !== value) shown.setAttribute(name, value);
}

/**
 * @param {Node} shown
 * @param {Node} fresh
 */
function update(shown, fresh) {
  if (shown.isEqualNode(fresh)) return;
  if (shown instanceof Element && fresh instanceof Element) updateAttributes(shown, fresh);
  else shown.nodeValue = fresh.nodeValue;

  const unused = [...shown.childNodes];
  const children = [...fresh.childNodes].map((child) => {
    const index = unused.findIndex((each) => keyOf(each) === keyOf(child));
    if (index < 0) return child;
    const [kept] = unused.splice(index, 1);
    update(kept, child);
    return kept;
  });
  for (const child of unused) child.remove();
  // Moving an element reloads a frame in it and takes its focus. So text moves around the elements, which mostly stay.
  let next = shown.firstChild;
  for (const child of children) {
    while (child instanceof Element && next && !(next instanceof Element)) next = next.nextSibling;
    if (child === next) next = next.nextSibling;
    else shown.insertBefore(child, next);
  }
}

/** @param {Element} live */
async function refresh(live) {
  const response = await fetch(location.href, { headers: { "X-Refresh": "1" }, signal: AbortSignal.timeout(20_000) });
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  const fresh = page.getElementById("live");
  if (!response.ok || !fresh) throw new Error(page.querySelector("main p")?.textContent ?? `HTTP status ${response.status}`);
  // The second half of a double click must send the same form ID as the first.
  if (Date.now() - submittedAt < DOUBLE_CLICK) return;
  const focused = document.activeElement;
  update(live, fresh);
  if (focused instanceof HTMLElement && focused !== document.activeElement) focused.focus({ preventScroll: true });
}

/**
 * @param {Element} live
 * @param {HTMLInputElement} toggle
 * @param {HTMLElement} warning
 */
async function keepFresh(live, toggle, warning) {
  toggle.closest("label")?.removeAttribute("hidden");
  toggle.checked = !sessionStorage.getItem("frozen");
  toggle.onchange = () => sessionStorage.setItem("frozen", toggle.checked ? "" : "yes");
  let updatedAt = new Date();
  for (let took = 0; ; ) {
    await new Promise((resolve) => setTimeout(resolve, Math.max(INTERVAL, REST_FACTOR * took)));
    took = 0;
    if (document.hidden || !toggle.checked) continue;
    const began = performance.now();
    try {
      await refresh(live);
      updatedAt = new Date();
      warning.hidden = true;
    } catch (error) {
      const cause = error instanceof Error && error.name === "Error" ? error.message : "The console does not answer.";
      warning.textContent = `This page is from ${updatedAt.toISOString().slice(11, 19)} UTC, and could not be refreshed. ${cause}`;
      warning.hidden = false;
    }
    took = performance.now() - began;
  }
}

const [live, toggle, warning] = ["live", "refreshes", "stale"].map((id) => document.getElementById(id));
if (live && toggle instanceof HTMLInputElement && warning) keepFresh(live, toggle, warning);
