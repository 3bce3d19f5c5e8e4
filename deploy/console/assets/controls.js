
// The theme, keys, filters, the preview of a change, and small buttons.

const root = document.documentElement;
// Now, before anything is painted.
if (localStorage.getItem("theme")) root.dataset.theme = localStorage.getItem("theme");

function switchTheme() {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  root.dataset.theme = (root.dataset.theme ?? system) === "dark" ? "light" : "dark";
  if (root.dataset.theme === system) localStorage.removeItem("theme");
  else localStorage.setItem("theme", root.dataset.theme);
}

// The clipboard's API exists only with TLS or on localhost.
function copy(button, text) {
  if (navigator.clipboard) {
    navigator.clipboard.writeText(text);
  } else {
    const area = Object.assign(document.createElement("textarea"), { value: text });
    button.after(area);
    area.select();
    document.execCommand("copy");
    area.remove();
    button.focus();
  }
  button.classList.add("copied");
  setTimeout(() => button.classList.remove("copied"), 1200);
}

// Runs `work` after a pause in typing, and hands it a test of whether it is still the latest run.
function debounced(ms, work) {
  let timer;
  return (argument) => {
    clearTimeout(timer);
    const own = (timer = setTimeout(() => work(argument, () => own === timer).catch(() => {}), ms));
  };
}

const filter = debounced(80, async (form) => {
  const query = new URLSearchParams([...new FormData(form)].filter(([, value]) => value)).toString();
  history.replaceState(null, "", location.pathname + (query && `?${query}`));
  await refresh(true);
});

const preview = debounced(250, async (form, isLatest) => {
  const page = await load(form.getAttribute("action"), { method: "POST", body: new URLSearchParams(new FormData(form)) });
  const fresh = page && one("#preview", page);
  if (fresh && isLatest()) one("#preview").replaceWith(fresh);
});

async function showFound(text, isLatest = () => true) {
  const page = await load(`${PREFIX}/goto/results?${new URLSearchParams({ q: text })}`);
  if (page && isLatest()) one("#found").replaceChildren(...page.body.children);
}
const find = debounced(40, showFound);

function openDialog(id) {
  one("dialog[open]")?.close();
  one(`#${id}`).showModal();
  if (id !== "goto") return;
  one("#goto input").select();
  find(one("#goto input").value);
}

function moveAmong(links, current, step) {
  const index = links.indexOf(current);
  return links[index < 0 ? 0 : index + step];
}

function moveRow(step) {
  const links = all("#main tbody tr").map((row) => one("a", row)).filter(Boolean);
  const row = one("#records .open") ?? document.activeElement.closest("tr");
  const link = moveAmong(links, row && one("a", row), step);
  if (link && one("#panel")) openPanel(link);
  else link?.focus();
}

document.addEventListener("keydown", (event) => {
  const { key, target } = event;
  if (!one("#goto")) return;
  const step = { ArrowDown: 1, ArrowUp: -1 }[key];
  if (key === "k" && (event.ctrlKey || event.metaKey)) {
    openDialog("goto");
  } else if (target.closest("#goto") && step) {
    const input = one("#goto input");
    const links = all("#found a");
    (moveAmong(links, target === input ? links[0] : target, step) ?? input).focus();
  } else if (event.ctrlKey || event.metaKey || event.altKey || one("dialog[open]")) {
    return;
  } else if (key === "Escape") {
    if (one(".menu[open]")) one(".menu[open]").open = false;
    else if (one("#panel")) history.back();
    else target.blur();
    one("#menu").ariaExpanded = "false";
  } else if (target.matches("input, textarea, select")) {
    return;
  } else if (key === "/" && one(".search input")) {
    one(".search input").focus();
  } else if (key === "j" || key === "k") {
    moveRow(key === "j" ? 1 : -1);
  } else if (key === "?") {
    openDialog("keys");
  } else {
    return;
  }
  event.preventDefault();
});

document.addEventListener("click", (event) => {
  const within = (selector) => event.target.closest(selector);
  for (const menu of all(".menu[open]")) if (menu !== within(".menu") || within("a")) menu.open = false;
  if (within("#theme")) switchTheme();
  if (within("#menu")) within("#menu").ariaExpanded = String(within("#menu").ariaExpanded !== "true");
  if (within("[data-copy]")) copy(within("button"), within("button").dataset.copy);
  if (within("[data-copy-link]")) copy(within("button"), location.origin + within("button").dataset.copyLink);
  if (within("[data-insert]")) {
    const input = one("#query [name=q]");
    input.value = `${input.value} ${within("button").dataset.insert}`.trim();
    within(".menu").open = false;
    input.focus();
  }
  if (event.target.matches("dialog")) event.target.close();
  if (within("[data-open]")) {
    event.preventDefault();
    openDialog(within("[data-open]").dataset.open);
  }
  if (within(`a[href^='${PREFIX}/why/']`) && !event.ctrlKey && !event.metaKey) document.body.classList.add("loading");
});

document.addEventListener("input", ({ target }) => {
  if (target.closest("[data-filter]")) filter(target.form);
  if (target.closest("#change") && target.name !== "confirm") preview(target.form);
  if (target.closest("#goto")) find(target.value);
});

document.addEventListener("change", ({ target }) => {
  if (!target.closest("#query, [data-submit]") || target.type === "search" || target.closest("#columns")) return;
  if (target.dataset.resets) target.form.elements[target.dataset.resets].disabled = true;
  target.form.requestSubmit();
});

document.addEventListener("submit", async (event) => {
  const form = event.target;
  if (form.closest("#goto")) {
    event.preventDefault();
    await showFound(one("input", form).value);
    one("#found a")?.click();
  } else if (form.matches("[data-filter]")) {
    event.preventDefault();
  } else if (form.id === "change" && document.body.classList.contains("loading")) {
    // A second click must not write a second record.
    event.preventDefault();
  } else {
    document.body.classList.add("loading");
  }
});

// Keeps empty fields out of URLs.
document.addEventListener("formdata", ({ target, formData }) => {
  if (target.id !== "query") return;
  const entries = [...formData];
  for (const [name] of entries) formData.delete(name);
  for (const [name, value] of entries) if (value) formData.append(name, value);
}, true);

addEventListener("pageshow", () => {
  document.body.classList.remove("loading");
  all("select:disabled").forEach((select) => (select.disabled = false));
});

// A link from another site comes without the session's cookie. Our own requests have it.
async function skipLogin() {
  const next = new URL(PREFIX + (new URLSearchParams(location.search).get("next") ?? "/login"), location.origin);
  if (next.origin !== location.origin || next.pathname === `${PREFIX}/login`) return;
  if ((await fetch(`${PREFIX}/goto/results`, { redirect: "manual" })).ok) location.replace(next);
}

onReady(() => {
  if (one(".login") && !one("[role=alert]")) skipLogin().catch(() => {});
  one("#change :is(input:not([type=hidden]), textarea, select)")?.focus();
  if (!one("#toast p")) return;
  history.replaceState(null, "", location.href.replace(/[?&]done=\d+$/, ""));
  setTimeout(() => one("#toast p").remove(), 6000);
});
