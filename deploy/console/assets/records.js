
// Streams searches and the live tail into the list of records, and opens a record in a panel.

const TAIL_ROWS_MAX = 200;
const OFFERED_COLUMNS_MAX = 200;

// The server has escaped all text in it.
function fragment(html) {
  const template = document.createElement("template");
  template.innerHTML = html;
  localize(template.content);
  return template.content;
}

function startStream(box) {
  const [body, stop, isTail] = [one("#records tbody"), one("#stop"), "tail" in box.dataset];
  let [source, skipped, hasEnded, isPaused] = [null, 0, false, false];
  const skip = (count) => {
    skipped += count;
    one("#skipped").textContent = `${skipped.toLocaleString("en")} not shown`;
  };
  const end = (words) => {
    source.close();
    hasEnded = stop.hidden = true;
    one("#progress .meter")?.remove();
    if (words) one("#skipped").textContent = words;
  };
  const open = () => {
    source = new EventSource(box.dataset.url);
    const on = (name, work) => source.addEventListener(name, (event) => work(event.data));
    on("rows", (html) => {
      if (!isTail) return body.append(fragment(html));
      // Rows must not move while someone reads them.
      const isScrolled = body.firstChild && body.getBoundingClientRect().top < 48;
      const isRead = isScrolled || body.matches(":focus-within") || one("#panel");
      if (isPaused || isRead) return skip(1);
      body.prepend(fragment(html));
      body.children[TAIL_ROWS_MAX]?.remove();
    });
    on("skipped", (count) => skip(Number(count)));
    on("progress", (html) => one("#progress").replaceChildren(fragment(html)));
    on("warning", (html) => one("#warnings").childElementCount < 10 && one("#warnings").append(fragment(html)));
    on("end", (html) => {
      end();
      if (isTail || !one("#progress b")) one("#progress").textContent = "Stopped";
      one("#ending").replaceChildren(fragment(html));
    });
    // Without this the browser would connect again, and the search would start over.
    on("error", () => end("The connection to the console broke. Reload the page to continue."));
  };
  stop.addEventListener("click", () => {
    if (!isTail) return end("Stopped");
    isPaused = !isPaused;
    stop.textContent = isPaused ? "Resume" : "Pause";
  });
  // A browser has only six connections to a host, so hidden tails give theirs up.
  document.addEventListener("visibilitychange", () => {
    if (!isTail || hasEnded) return;
    source.close();
    if (document.hidden) return;
    one("#skipped").textContent = "Records that came while the tab was hidden are not shown";
    open();
  });
  addEventListener("pagehide", () => hasEnded || end("Stopped"));
  open();
}

let latestPanel = 0;

async function openPanel(link) {
  const number = ++latestPanel;
  const words = new URLSearchParams(link.search);
  words.set("q", one("#query [name=q]").defaultValue);
  const page = await load(`${link.pathname}?${words}`).catch(() => null);
  if (number !== latestPanel) return;
  const record = page && one("#record", page);
  if (!record) return location.assign(link.href);
  let panel = one("#panel");
  history[history.state?.panel ? "replaceState" : "pushState"]({ panel: true }, "", link.href);
  if (!panel) {
    panel = Object.assign(document.createElement("aside"), { id: "panel", tabIndex: -1 });
    document.body.append(panel);
  }
  panel.replaceChildren(record);
  panel.focus();
  one("#records .open")?.classList.remove("open");
  link.closest("tr").classList.add("open");
  link.scrollIntoView({ block: "nearest" });
}

addEventListener("popstate", () => {
  const row = one("#records .open");
  // Forward to a record, or back from one that was reloaded as a page.
  if (history.state?.panel || one("#main #record")) return location.hash || location.reload();
  one("#panel")?.remove();
  row?.classList.remove("open");
  row?.querySelector("a").focus();
});

document.addEventListener("click", (event) => {
  if (event.target.closest("#close")) return history.back();
  const link = event.target.closest("#records tbody tr")?.querySelector("[data-panel]");
  if (!link || event.ctrlKey || event.metaKey || event.shiftKey) return;
  if (!event.target.closest("a") && !getSelection().isCollapsed) return;
  event.preventDefault();
  openPanel(link);
});

// Earlier searches last as long as the tab, since they may hold keys of records.
function rememberSearches(input) {
  const earlier = JSON.parse(sessionStorage.getItem("searches") ?? "[]").filter((text) => text !== input.value);
  if (input.value) sessionStorage.setItem("searches", JSON.stringify([input.value, ...earlier].slice(0, 30)));
  const texts = [input.value, ...earlier];
  let index = 0;
  input.addEventListener("keydown", (event) => {
    const step = { ArrowUp: 1, ArrowDown: -1 }[event.key];
    if (!step || texts[index + step] === undefined) return;
    event.preventDefault();
    texts[index] = input.value;
    input.value = texts[(index += step)];
  });
}

// Adds the fields of the rows to the menu of columns. A search or a tail may have brought new ones.
function offerColumns() {
  const listed = new Set(all("#fields input").map((box) => box.value));
  for (const name of all("#records [data-fields]").flatMap((row) => JSON.parse(row.dataset.fields))) {
    if (listed.has(name) || listed.size >= OFFERED_COLUMNS_MAX) continue;
    listed.add(name);
    const label = Object.assign(document.createElement("label"), { className: "check" });
    label.append(Object.assign(document.createElement("input"), { type: "checkbox", name: "column", value: name }), name);
    one("#fields").append(label);
  }
}

async function showHistogram(box) {
  const page = await load(box.dataset.url).catch(() => null);
  box.replaceChildren(...(page?.body.children ?? []));
  box.hidden = !box.firstChild;
}

onReady(() => {
  if (one("#histogram")) showHistogram(one("#histogram"));
  if (one("#stream")) startStream(one("#stream"));
  if (one("#query")) rememberSearches(one("#query [name=q]"));
  one("#columns")?.addEventListener("toggle", offerColumns);
  if (one(".login")) sessionStorage.clear();
});
