// Submits forms in place, refreshes live regions, and shows times in the browser's zone. The server renders all markup.
const REFRESH_MS = 2000;
const NOTICES_MS = 15000;
const REFRESH_TIMEOUT_MS = 15000;
const SUBMIT_TIMEOUT_MS = 60000;

const all = (selector, root = document) => [...root.querySelectorAll(selector)];
const parse = (text) => new DOMParser().parseFromString(text, "text/html");
// Countdowns follow the node's clock, because the browser's may be wrong.
let clockOffsetMs = Number(document.body.dataset.now ?? Date.now()) - Date.now();
// The markup of live elements as the server sent it, without their one-time keys.
const received = new WeakMap();
const signature = (element) => element.outerHTML.replace(/name="_key" value="[^"]*"/g, "");
// The URL that produced the page, or null if a form did.
let source = location.href;

async function send(url, timeoutMs, options) {
  const response = await fetch(url, { headers: { "portcullis-script": "1" }, signal: AbortSignal.timeout(timeoutMs), ...options });
  const { headers, ok } = response;
  return {
    ok,
    page: parse(await response.text()),
    redirect: headers.get("portcullis-location"),
    nextKey: headers.get("portcullis-fragment"),
  };
}

function notice(tone, text) {
  return Object.assign(document.createElement("div"), { className: `notice ${tone}`, role: "alert", textContent: text });
}

function enhance(root) {
  for (const table of all(".table", root)) {
    const labels = all("thead th", table).map((heading) => (heading.querySelector(".sr-only") ? "" : heading.textContent));
    for (const cell of all("tbody td", table)) cell.dataset.label = labels[cell.cellIndex] ?? "";
    table.classList.add("labelled");
  }
  for (const time of all("time[datetime]", root)) {
    const date = new Date(time.dateTime);
    const year = date.getFullYear() === new Date().getFullYear() ? undefined : "numeric";
    const clock = { hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23" };
    // An offset can be typed back into a field. An abbreviation such as CST is ambiguous.
    const text = date.toLocaleString(undefined, { year, month: "short", day: "numeric", ...clock, timeZoneName: "shortOffset" });
    // A line must not break at the sign of an offset.
    const [, before, zone] = text.replace(/GMT(\+0)?$/, "UTC").match(/^(.*?)(\S*)$/s);
    time.replaceChildren(before, Object.assign(document.createElement("span"), { className: "nowrap", textContent: zone }));
    time.title = time.hasAttribute("data-countdown") ? time.textContent : time.dateTime;
  }
  tick();
  document.dispatchEvent(new Event("portcullis:render"));
}

function remember(root) {
  for (const element of all("[data-live], [data-key]", root)) received.set(element, signature(element));
}

function tick() {
  for (const time of all("time[data-countdown]")) {
    const left = Math.floor((Date.parse(time.dateTime) - Date.now() - clockOffsetMs) / 1000);
    const [days, hours, minutes] = [left / 86400, (left / 3600) % 24, (left / 60) % 60].map(Math.floor);
    const text = days ? `${days}d ${hours}h` : hours ? `${hours}h ${minutes}m` : `${minutes}m ${String(left % 60).padStart(2, "0")}s`;
    time.textContent = left < 0 ? "passed" : `in ${text}`;
    time.classList.toggle("soon", left < 300);
  }
}

async function submit(form, button) {
  const body = new URLSearchParams(new FormData(form, button));
  const url = button?.getAttribute("formaction") ?? form.getAttribute("action");
  form.setAttribute("aria-busy", "true");
  button?.classList.add("busy");
  form.querySelector(".outcome:not(.warn)")?.remove();
  for (const field of all("[aria-invalid]", form)) field.removeAttribute("aria-invalid");
  const answer = await send(url, SUBMIT_TIMEOUT_MS, { method: "POST", body }).catch(() => null);
  // The form stays busy until the next page replaces it.
  if (answer?.redirect) return location.assign(answer.redirect);
  const main = answer?.page.querySelector("main#main");
  if (main) return show(answer.page, main);
  const key = form.elements._key;
  // Without an answer from the console, the write may or may not have happened, so the retry keeps its key.
  const unanswered = key ? document.getElementById("unknown").content.firstElementChild.cloneNode(true) : notice("bad", "The node did not answer. Try again.");
  const outcome = answer?.nextKey == null ? unanswered : answer.page.body.firstElementChild;
  // A later refusal says nothing about an attempt whose outcome is unknown, so that attempt's key and notice stay.
  const unknown = form.querySelector(".outcome.warn");
  if (key && answer?.nextKey && !unknown) key.value = answer.nextKey;
  if (outcome.matches(".warn")) unknown?.remove();
  outcome.classList.add("outcome");
  form.prepend(outcome);
  outcome.scrollIntoView({ block: "nearest" });
  const invalid = form.elements[outcome.dataset.field];
  // The same field has different labels in different forms.
  const label = invalid?.closest?.(".field")?.firstElementChild.textContent;
  if (label) outcome.querySelector("[data-field-label]")?.replaceChildren(label);
  invalid?.setAttribute?.("aria-invalid", "true");
  invalid?.focus?.();
  form.removeAttribute("aria-busy");
  button?.classList.remove("busy");
}

function show(page, main) {
  source = null;
  document.title = page.title;
  document.getElementById("main").replaceWith(main);
  remember(main);
  scrollTo(0, 0);
  main.focus({ preventScroll: true });
  enhance(main);
}

function isInUse(element) {
  const isEdited = (field) => field.value !== (field.type === "checkbox" ? field.value : field.defaultValue) || field.checked !== field.defaultChecked;
  return (
    element.querySelector("dialog[open], details[open], form[aria-busy], .outcome, :is(input, textarea, select):focus") ||
    all("input, textarea", element).some(isEdited) ||
    (!getSelection().isCollapsed && getSelection().containsNode(element, true))
  );
}

// An approver who is about to click must not have other permissions put under the button.
function hasOtherTerms(element, fresh) {
  const [shown, current] = [element, fresh].map((root) => root.querySelector("input[name=shown]"));
  if (!shown || !current || shown.value === current.value) return false;
  if (!element.querySelector(".outdated")) shown.form.before(notice("warn outdated", "The role's permissions have changed. Reload the page to see them."));
  return true;
}

function replace(element, fresh) {
  if (hasOtherTerms(element, fresh)) return;
  if (received.get(element) === received.get(fresh) || isInUse(element)) return;
  const focused = element.contains(document.activeElement) ? document.activeElement : null;
  const isSame = (other) => other.textContent === focused.textContent && other.href === focused.href;
  element.replaceWith(fresh);
  // Keyboard users keep their place, unless it has become ambiguous.
  const twins = focused ? all(focused.localName, fresh).filter(isSame) : [];
  if (twins.length === 1) twins[0].focus({ preventScroll: true });
}

// Items keep their place and new ones go to the end, so that a click never lands on another item's button.
function merge(region, fresh) {
  const items = new Map(all("[data-key]", fresh).map((item) => [item.dataset.key, item]));
  const present = all("[data-key]", region);
  for (const item of present) {
    const current = items.get(item.dataset.key);
    items.delete(item.dataset.key);
    if (current) {
      replace(item, current);
    } else if (!item.querySelector("form[aria-busy], .outcome") && !item.classList.contains("gone")) {
      received.delete(item);
      item.classList.add("gone");
      for (const control of all("button, input, textarea", item)) control.disabled = true;
      item.querySelector("[data-state]")?.replaceChildren(region.dataset.gone);
    }
  }
  region.querySelector(`[data-key="${CSS.escape(present.at(-1).dataset.key)}"]`).after(...items.values());
}

async function refresh() {
  const answer = await send(source, REFRESH_TIMEOUT_MS, { headers: { "portcullis-script": "1", "portcullis-refresh": "1" } }).catch(() => null);
  if (answer?.redirect) return location.assign(answer.redirect);
  const user = answer?.page.getElementById("user");
  document.getElementById("connection").textContent = user ? "" : "Live updates are interrupted, so this page may be out of date. Retrying…";
  if (!user || !source) return;
  if (user.textContent !== document.getElementById("user").textContent) return location.reload();
  clockOffsetMs = Number(answer.page.body.dataset.now) - Date.now();
  document.title = answer.page.title;
  remember(answer.page);
  for (const region of all("[data-live]")) {
    const fresh = answer.page.getElementById(region.id);
    if (fresh) (region.querySelector("[data-key]") ? merge : replace)(region, fresh);
  }
  showNotices(answer.page);
  enhance(document);
}

function showNotices(page) {
  if (!page.querySelector("#waiting:not([data-unknown])")) return;
  for (const id of ["waiting", "ending"]) {
    const [element, fresh] = [document, page].map((root) => root.getElementById(id));
    if (element && fresh && !element.contains(document.activeElement)) element.replaceChildren(...fresh.childNodes);
  }
}

// It ignores the end of the session, because leaving the page would lose what the user has typed.
async function keepNoticing() {
  const url = document.getElementById("waiting")?.dataset.from;
  const answer = url && !document.hidden ? await send(url, REFRESH_TIMEOUT_MS).catch(() => null) : null;
  if (answer) {
    showNotices(answer.page);
    enhance(document.getElementById("ending"));
  }
  setTimeout(keepNoticing, NOTICES_MS);
}

async function keepRefreshing() {
  if (source && !document.hidden && document.querySelector("[data-live]")) await refresh().catch(reportError);
  setTimeout(keepRefreshing, REFRESH_MS);
}

document.addEventListener("submit", (event) => {
  const form = event.target;
  if (form.getAttribute("method") !== "post") return;
  event.preventDefault();
  if (!form.hasAttribute("aria-busy")) submit(form, event.submitter);
});

document.addEventListener("click", ({ target }) => {
  target.closest("[data-open]")?.nextElementSibling.showModal();
  target.closest("[data-close]")?.closest("dialog").close();
  const selector = target.closest("[data-select-all]");
  if (selector) for (const box of all("tbody input[type=checkbox]", selector.form)) box.checked = selector.checked;
});

// A download does not replace the page, so the progress bar also ends by itself.
addEventListener("beforeunload", () => {
  document.body.classList.add("loading");
  setTimeout(() => document.body.classList.remove("loading"), 8000);
});
// A page from the back-forward cache may belong to a session that has ended.
addEventListener("pageshow", ({ persisted }) => persisted && location.reload());

// The server reads typed times in this zone, and names it beside their fields.
document.cookie = `portcullis-zone=${Intl.DateTimeFormat().resolvedOptions().timeZone}; Path=/; SameSite=Lax${location.protocol === "https:" ? "; Secure" : ""}`;
remember(document);
// The scripts of the pages follow this one in the same file, and have not added their listeners yet.
queueMicrotask(() => enhance(document));
for (const link of all("nav [aria-current]")) link.parentNode.scrollLeft = link.offsetLeft - link.parentNode.clientWidth / 2;
setInterval(tick, 1000);
setTimeout(keepRefreshing, REFRESH_MS);
setTimeout(keepNoticing, document.querySelector("#waiting[data-unknown]") ? 0 : NOTICES_MS);
