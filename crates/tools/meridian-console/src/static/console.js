// What the console does in a browser. Every page works without it; with it pages follow what happens,
// forms keep the page where it is, and what can be done opens in front.
const find = (what, where = document) => where.querySelector(what);

// Makes `old` what `next` is, and keeps what is the same: focus, open menus, what is being typed.
function become(old, next) {
  // Neither typed text nor the focus may pass to a field or a form that means something else.
  const field = (node) => node.nodeName === "FORM"
    ? JSON.stringify([...node.querySelectorAll("[type=hidden], button[value]")].map((it) => it.value))
    : node.getAttribute?.("name");
  if (old.nodeName !== next.nodeName || old.id !== next.id || field(old) !== field(next)) return old.replaceWith(next);
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== next.data) old.data = next.data;
    return;
  }
  for (const { name } of [...old.attributes]) {
    if (!next.hasAttribute(name) && name !== "open") old.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  let here = old.firstChild;
  for (const node of [...next.childNodes]) {
    // What has a name is found where it was.
    const same = node.id && [...old.children].find((child) => child.id === node.id);
    if (same && same !== here) old.insertBefore(same, here);
    const place = same || here;
    if (!place || (place.id && place.id !== node.id)) {
      old.insertBefore(node, here);
    } else {
      here = place.nextSibling;
      become(place, node);
    }
  }
  while (here) {
    const after = here.nextSibling;
    here.remove();
    here = after;
  }
}

const read = (text) => new DOMParser().parseFromString(text, "text/html");

// Somebody looks only while the page is seen: otherwise nothing is asked, and nobody encrypts.
let stream;
function follow() {
  stream?.close();
  stream = undefined;
  if (document.hidden || !("lives" in find("main").dataset)) return;
  stream = new EventSource("/live?of=" + encodeURIComponent(location.pathname + location.search));
  stream.onopen = () => document.body.classList.remove("alone");
  stream.onerror = () => document.body.classList.add("alone");
  stream.onmessage = ({ data }) => {
    const main = find("main", read(`<main id="main" data-lives>${JSON.parse(data)}</main>`));
    become(find("main"), main);
  };
}

// A page that came as an answer takes the place of this one.
function arrive(text, address) {
  const page = read(text);
  if (!find("main", page)) {
    find("#sheet").close();
    const note = Object.assign(document.createElement("div"), { className: "note refusal", textContent: text });
    return find("#note").replaceChildren(note);
  }
  const { pathname, search } = new URL(address);
  if (pathname + search !== location.pathname + location.search) {
    history.pushState(null, "", pathname + search);
    scrollTo(0, 0);
  }
  document.title = page.title;
  for (const part of ["nav", "main"]) become(find(part), find(part, page));
  // A new element, because a patched one would stay faded.
  find("#note").replaceChildren(...find("#note", page).childNodes);
  find("#sheet").close();
  follow();
}

addEventListener("submit", async (event) => {
  const { target: form, submitter } = event;
  if (form.getAttribute("method") !== "post") return;
  event.preventDefault();
  if (form.ariaBusy) return;
  form.ariaBusy = "true";
  const body = new URLSearchParams(new FormData(form, submitter));
  const address = form.getAttribute("action") ?? location.href;
  try {
    const answer = await fetch(address, { method: "POST", body });
    arrive(await answer.text(), answer.url);
    // An edited field no longer follows the page.
    if (submitter && !find("#note .refusal")) form.reset();
  } catch {
    document.body.classList.add("alone");
  } finally {
    form.ariaBusy = null;
  }
});

addEventListener("click", async (event) => {
  const link = event.target.closest("a[data-sheet]");
  // The second click of a double-click would press whichever button has taken this one's place.
  if (event.detail > 1 && event.target.closest("button")) event.preventDefault();
  if (event.target.matches(".note, .note p") && getSelection().isCollapsed) find("#note").replaceChildren();
  if (event.target === find("#sheet")) event.target.close();
  if (!link || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  const answer = await fetch(link.href);
  const sheet = find("#sheet");
  sheet.replaceChildren(...find("main", read(await answer.text())).childNodes);
  sheet.showModal();
});

// The page holds only some of the keys, so the server searches while the user types.
async function search(form) {
  const address = () => `${form.action}?${new URLSearchParams(new FormData(form))}`;
  const requested = address();
  try {
    const page = read(await (await fetch(requested)).text());
    if (requested !== address()) return;
    history.replaceState(null, "", requested);
    become(find("main"), find("main", page));
    follow();
  } catch {
    document.body.classList.add("alone");
  }
}

// A form that can be tried shows what it would do while one types.
let waiting;
addEventListener("input", ({ target }) => {
  if (target.matches("[type=search]")) {
    clearTimeout(waiting);
    waiting = setTimeout(search, 200, target.form);
  }
  const form = target.closest("form[data-try]");
  if (!form) return;
  clearTimeout(waiting);
  waiting = setTimeout(async () => {
    const answer = await fetch(form.action, { method: "POST", body: new URLSearchParams(new FormData(form)) });
    const what = form.dataset.try;
    become(find(what), find(what, read(await answer.text())));
  }, 350);
});

addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey) return;
  if (event.target.matches("input, textarea, select") || find("#sheet").open) return;
  const there = find(`[aria-keyshortcuts="${CSS.escape(event.key)}"]`);
  if (!there) return;
  event.preventDefault();
  there.matches("input") ? there.focus() : there.click();
});

addEventListener("visibilitychange", follow);
addEventListener("popstate", () => location.reload());
follow();
