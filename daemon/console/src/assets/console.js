// Makes the pages live. The gateway renders all of them: this script fetches a page again and changes only what differs.
//
//   main[data-live="MS"]   is fetched again at this interval while the tab is visible
//   form[data-in-place]    is submitted without leaving the page
//   form[data-auto="ID"]   is also submitted when a field changes, by the button of this id if one is named
//   form[data-steady]      ignores a click that comes just after it has moved, which was meant for another form
//   [data-copy="ID"]       copies the text of that element
//   [data-once]            cannot be loaded again, so the browser asks before leaving, unless it was copied or a link in it is followed
//   [data-dismiss]         removes the notice that it is in
//   [data-key="K"]         is a link that `g` and then K follows
//   time[data-clock]       is shown in the reader's time zone

const root = document.documentElement;
root.classList.add("script");
// The gateway reads the times in filters in the zone in which `localise` shows them.
document.cookie = `tollgate-zone=${Intl.DateTimeFormat().resolvedOptions().timeZone}:${-new Date().getTimezoneOffset()}; Path=/; SameSite=Strict`;

const TYPING_PAUSE_MS = 250;
const STEADY_MS = 500;
const ANSWER_WAIT_MS = 60_000;
/** A page whose refresh takes longer than this is not called live. */
const LIVE_WAIT_MS = 5_000;

/** Counts what the person has asked for: the answer to an older request is dropped. */
let turn = 0;
/** Requests of the person that have no answer yet. */
let pending = 0;
/** Counts keystrokes and choices. @type {number} */
let edits = 0;
/** The number of each field's last edit. @type {WeakMap<EventTarget, number>} */
const edited = new WeakMap();
/** When each steady form has last moved or appeared. @type {WeakMap<Element, number>} */
const moved = new WeakMap();

/**
 * Whether the element can become the other one.
 * @param {Node} old
 * @param {Node} next
 */
function fits(old, next) {
  if (!(old instanceof Element && next instanceof Element)) return old.nodeType === next.nodeType;
  return old.tagName === next.tagName && ["id", "name"].every((key) => old.getAttribute(key) === next.getAttribute(key));
}

/**
 * Makes a node equal to another one. Rows stay open, and fields that `keeps` accepts keep what they hold.
 * @param {Node} old
 * @param {Node} next
 * @param {(field: Element) => boolean} keeps
 */
function morph(old, next, keeps) {
  if (!(old instanceof Element && next instanceof Element)) {
    if (old.nodeValue !== next.nodeValue) old.nodeValue = next.nodeValue;
    return;
  }
  const isField = old instanceof HTMLInputElement || old instanceof HTMLTextAreaElement || old instanceof HTMLSelectElement;
  const source = /** @type {HTMLInputElement} */ (isField && keeps(old) ? old : next);
  const { value, checked } = source;
  for (const name of old.getAttributeNames()) {
    if (!next.hasAttribute(name) && name !== "open") old.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  const named = new Map([...old.children].map((child) => [child.getAttribute("id"), child]));
  const wanted = new Set([...next.children].map((child) => child.getAttribute("id")));
  // Leavers go first, so that no node that stays is moved: a move takes the focus away.
  for (const child of [...old.children]) {
    if (child.hasAttribute("id") && !wanted.has(child.getAttribute("id"))) child.remove();
  }
  /** @type {ChildNode | null} */
  let place = old.firstChild;
  for (const child of [...next.childNodes]) {
    const id = child instanceof Element && child.getAttribute("id");
    /** @type {ChildNode | null | undefined} */
    let match = id ? named.get(id) : place;
    while (match && !fits(match, child)) match = id ? null : match.nextSibling;
    if (!match) {
      old.insertBefore(child, place);
      continue;
    }
    while (place && place !== match) {
      const skipped = place;
      place = place.nextSibling;
      skipped.remove();
    }
    if (place) place = place.nextSibling;
    else old.append(match);
    morph(match, child, keeps);
  }
  while (place) {
    const left = place;
    place = place.nextSibling;
    left.remove();
  }
  if (old instanceof HTMLInputElement) old.checked = checked;
  if (isField && old.value !== value) old.value = value;
}

/** @param {ParentNode} page */
function localise(page) {
  for (const time of page.querySelectorAll("time[data-clock]")) {
    const at = new Date(time.getAttribute("datetime") ?? "");
    const day = at.toDateString() === new Date().toDateString() ? "" : `${at.toLocaleDateString("en", { month: "short", day: "numeric" })} `;
    time.textContent = day + at.toLocaleTimeString("en-GB");
  }
}

/** @param {boolean} live Whether the page is being kept up to date. */
function showLive(live) {
  root.classList.toggle("not-live", !live);
}

/** @param {boolean} gone */
function showGone(gone) {
  document.getElementById("gone")?.toggleAttribute("hidden", !gone);
}

/**
 * The page at an address, or null if the gateway does not answer.
 * @param {string | URL} url
 * @param {RequestInit} request
 */
async function load(url, request) {
  try {
    const response = await fetch(url, { ...request, signal: AbortSignal.timeout(ANSWER_WAIT_MS) });
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    showGone(!page.querySelector("main"));
    localise(page);
    return page.querySelector("main") && { response, page };
  } catch {
    showGone(true);
    return null;
  }
}

/**
 * @param {Document} page
 * @param {(field: Element) => boolean} keeps
 */
function swap(page, keeps) {
  const [old, next] = [document.getElementById("frame"), page.getElementById("frame")];
  const places = () => new Map([...document.querySelectorAll("form[data-steady]")].map((form) => [form, form.getBoundingClientRect().top]));
  const before = places();
  if (old && next) morph(old, next, keeps);
  for (const [form, top] of places()) {
    if (before.get(form) !== top) moved.set(form, performance.now());
  }
  document.title = page.title;
}

async function refresh() {
  const began = turn;
  if (document.hidden || pending || !document.querySelector("main[data-live]")) return;
  const late = setTimeout(() => showLive(false), LIVE_WAIT_MS);
  const answer = await load(location.href, { headers: { "Tollgate-Live": "1" } });
  clearTimeout(late);
  const isSelecting = getSelection()?.type === "Range" && !document.activeElement?.matches("input, textarea");
  showLive(Boolean(answer?.page.getElementById("frame")) && !isSelecting);
  if (!answer || began !== turn || isSelecting) return;
  if (answer.page.getElementById("frame")) swap(answer.page, () => true);
  else if (!hasTypedText()) location.reload();
  document.getElementById("stale")?.toggleAttribute("hidden", answer.page.getElementById("frame") !== null);
}

/** Whether a reload would lose text that the person has typed and not sent. */
function hasTypedText() {
  const fields = document.querySelectorAll("form[method=post] :is(input, textarea)");
  return [...fields].some((field) => {
    const { value, defaultValue } = /** @type {HTMLInputElement} */ (field);
    return edited.has(field) && value !== defaultValue;
  });
}

async function keepLive() {
  for (;;) {
    const interval = Number(document.querySelector("main")?.dataset.live ?? 1000);
    await new Promise((resume) => setTimeout(resume, interval));
    await refresh();
  }
}

/**
 * @param {HTMLFormElement} form
 * @param {HTMLElement | null} button
 * @param {boolean} quiet Whether a change of a field caused it, and not the person's wish to submit.
 */
async function submit(form, button, quiet) {
  const url = new URL(button?.getAttribute("formaction") ?? form.getAttribute("action") ?? "", location.href);
  const fields = [...new FormData(form, button)].map(([name, value]) => [name, String(value)]);
  const writes = form.getAttribute("method") === "post";
  if (!writes) url.search = new URLSearchParams(fields.filter(([, value]) => value)).toString();
  const [mine, sent] = [++turn, edits];
  pending += 1;
  root.classList.add("busy");
  if (!quiet) form.setAttribute("aria-busy", "true");
  const answer = await load(url, writes ? { method: "POST", body: new URLSearchParams(fields) } : {});
  pending -= 1;
  root.classList.toggle("busy", pending > 0);
  form.removeAttribute("aria-busy");
  if (!answer || (quiet && mine !== turn)) return;
  const { response, page } = answer;
  const refusal = page.getElementById("refusal");
  const isFramed = page.getElementById("frame") !== null;
  document.getElementById("refused")?.toggleAttribute("hidden", !refusal);
  document.querySelector("#refused p")?.replaceChildren(...(refusal?.childNodes ?? []));
  document.getElementById("signed-out")?.toggleAttribute("hidden", isFramed || refusal !== null);
  // The form stays as it is for a second try, perhaps after signing in from another tab.
  if (!isFramed) return;
  const leaves = response.redirected && new URL(response.url).pathname !== location.pathname;
  if (leaves) history.pushState(null, "", response.url);
  else if (response.redirected || !writes) history.replaceState(null, "", response.url);
  for (const open of document.querySelectorAll("[popover]:popover-open")) /** @type {HTMLElement} */ (open).hidePopover();
  const owner = (/** @type {Element} */ field) => /** @type {HTMLInputElement} */ (field).form;
  swap(page, (field) => !leaves && (edited.get(field) ?? 0) > (owner(field) === form ? sent : 0));
  document.getElementById("said")?.replaceChildren(...(page.getElementById("said")?.childNodes ?? []));
  if (quiet) return;
  if (leaves) scrollTo(0, 0);
  const wrong = document.querySelector('[aria-invalid="true"], [data-focus]');
  if (wrong instanceof HTMLElement) wrong.focus();
  else if (leaves || document.activeElement === document.body) document.querySelector("main")?.focus({ preventScroll: true });
}

/** @type {ReturnType<typeof setTimeout> | undefined} */
let typing;

document.addEventListener("submit", (event) => {
  const form = event.target;
  if (!(form instanceof HTMLFormElement) || !form.matches("[data-in-place], [data-auto]")) return;
  event.preventDefault();
  clearTimeout(typing);
  const isSteady = performance.now() - (moved.get(form) ?? -Infinity) > STEADY_MS;
  if (isSteady && !form.hasAttribute("aria-busy")) void submit(form, event.submitter, false);
});

document.addEventListener("input", (event) => {
  const field = /** @type {HTMLInputElement} */ (event.target);
  edited.set(field, ++edits);
  const form = field.form;
  // Choosing a radio button also changes the others of its group.
  if (field.type === "radio") for (const other of document.getElementsByName(field.name)) edited.set(other, edits);
  if (!form?.hasAttribute("data-auto") || field.closest("[data-manual]")) return;
  clearTimeout(typing);
  const button = () => document.getElementById(form.getAttribute("data-auto") ?? "");
  const chosen = field.matches("select, [type=radio], [type=checkbox]");
  typing = setTimeout(() => void submit(form, button(), true), chosen ? 0 : TYPING_PAUSE_MS);
});

document.addEventListener("click", async (event) => {
  const button = event.target instanceof Element && event.target.closest("[data-copy]");
  const source = button && document.getElementById(button.getAttribute("data-copy") ?? "");
  const label = button && button.querySelector("span");
  if (!source || !label) return;
  try {
    await navigator.clipboard.writeText(source instanceof HTMLTextAreaElement ? source.value : (source.textContent ?? ""));
    label.textContent = "Copied";
  } catch {
    getSelection()?.selectAllChildren(source);
    label.textContent = "Selected";
  }
  setTimeout(() => (label.textContent = "Copy"), 1500);
});

document.addEventListener("click", (event) => {
  if (event.target instanceof Element) event.target.closest("[data-dismiss]")?.parentElement?.remove();
});

document.addEventListener("click", (event) => {
  if (event.target instanceof Element && event.target.closest("a, [data-copy]")) event.target.closest("[data-once]")?.removeAttribute("data-once");
});

addEventListener("beforeunload", (event) => {
  if (document.querySelector("[data-once]")) event.preventDefault();
});

let lastKey = "";

document.addEventListener("keydown", (event) => {
  const writes = event.target instanceof Element && event.target.matches("input, textarea, select");
  if (writes || event.ctrlKey || event.metaKey || event.altKey) return;
  const link = lastKey === "g" && document.querySelector(`a[data-key="${CSS.escape(event.key)}"]`);
  const search = event.key === "/" && document.querySelector("[role=search] input:not([type=hidden])");
  lastKey = event.key;
  if (link instanceof HTMLElement) link.click();
  if (search instanceof HTMLElement) {
    event.preventDefault();
    search.focus();
  }
});

document.addEventListener("visibilitychange", () => void refresh());
addEventListener("popstate", () => location.hash || location.reload());
document.addEventListener("DOMContentLoaded", () => {
  localise(document);
  void keepLive();
});
