
// Access, Explain, Schema, Audit and Cluster.
const CHECK_DELAY_MS = 400;
const CHECKED_CHARS_MAX = 200000;
const loading = new WeakSet();
let checkTimer;

// Replaces an element with its counterpart on another page, and keeps doing so if it has `data-every`.
async function load(element, url) {
  element.setAttribute("aria-busy", "true");
  const answer = await send(url, SUBMIT_TIMEOUT_MS).catch(() => null);
  const fresh = answer?.page.getElementById(element.id);
  element.removeAttribute("aria-busy");
  element.querySelector(".outcome")?.remove();
  if (fresh) {
    element.replaceChildren(...fresh.childNodes);
    enhance(element);
  } else {
    const problem = answer?.page.querySelector(".notice.bad") ?? notice("bad", "The node did not answer.");
    problem.classList.add("outcome");
    element.append(problem);
  }
  if (element.dataset.every) setTimeout(() => element.isConnected && load(element, url), fresh ? element.dataset.every * 1000 : REFRESH_MS);
}

document.addEventListener("portcullis:render", () => {
  for (const link of all("a[data-load]").filter((link) => !loading.has(link))) {
    loading.add(link);
    load(document.getElementById(link.dataset.load), link.href);
  }
});

async function checkSchema(editor) {
  const text = editor.value;
  const body = new URLSearchParams(new FormData(editor.form));
  const answer = await send(editor.dataset.check, REFRESH_TIMEOUT_MS, { method: "POST", body }).catch(() => null);
  if (!answer?.ok || answer.redirect || editor.value !== text || !editor.isConnected) return;
  for (const id of ["marks", "findings"]) document.getElementById(id).replaceChildren(...answer.page.getElementById(id).childNodes);
}

document.addEventListener("input", ({ target: editor }) => {
  if (editor.id !== "schema") return;
  // The review is of the earlier text.
  document.getElementById("review")?.remove();
  const lines = document.createDocumentFragment();
  for (const textContent of editor.value.split("\n")) lines.append(Object.assign(document.createElement("div"), { textContent }));
  document.getElementById("marks").replaceChildren(lines);
  editor.scrollTop = 0;
  clearTimeout(checkTimer);
  if (editor.value.length <= CHECKED_CHARS_MAX) checkTimer = setTimeout(checkSchema, CHECK_DELAY_MS, editor);
});

document.addEventListener("click", (event) => {
  const line = Number(event.target.closest("[data-line]")?.dataset.line);
  if (!line) return;
  event.preventDefault();
  const editor = document.getElementById("schema");
  const end = editor.value.split("\n", line).join("\n").length;
  editor.focus({ preventScroll: true });
  editor.setSelectionRange(end, end);
  document.getElementById("marks").children[line - 1]?.scrollIntoView({ block: "center" });
});

addEventListener("beforeunload", (event) => {
  const editor = document.getElementById("schema");
  const isDraft = editor && (editor.value !== editor.defaultValue || document.getElementById("unsaved"));
  if (!isDraft || document.querySelector('form[action*="/schema/write"][aria-busy]')) return;
  event.preventDefault();
  document.body.classList.remove("loading");
});
