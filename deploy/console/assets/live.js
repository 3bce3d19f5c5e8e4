// Keeps a page current: fetches it again and patches the parts with `data-live` in place, so that
// rows, focus and selection stay. Also the local times and the cursor of the plots.
"use strict";

const REFRESH_MS = 2000;
// Empty, or the path under which a proxy serves the console.
const PREFIX = new URL(document.currentScript.src).pathname.replace(/\/assets\/[^/]*$/, "");
const one = (selector, root = document) => root.querySelector(selector);
const all = (selector, root = document) => [...root.querySelectorAll(selector)];
const onReady = (work) => document.addEventListener("DOMContentLoaded", work);

// Returns null if the session has ended; the browser is then on its way to the login.
async function load(url, options) {
  const response = await fetch(url, options);
  if (response.redirected) {
    location.reload();
    return null;
  }
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  localize(page);
  return page;
}

function localize(root) {
  const pad = (number, length = 2) => String(number).padStart(length, "0");
  const dayOf = (at) => `${at.getFullYear()}-${pad(at.getMonth() + 1)}-${pad(at.getDate())}`;
  for (const time of all("time[data-style]", root)) {
    const at = new Date(time.dateTime);
    const clock = `${pad(at.getHours())}:${pad(at.getMinutes())}:${pad(at.getSeconds())}`;
    const style = time.dataset.style;
    const isToday = dayOf(at) === dayOf(new Date());
    const day = isToday && (style === "clock" || time.closest("a")) ? "" : `${dayOf(at)} `;
    time.textContent = day + clock + (style === "exact" ? `.${pad(at.getMilliseconds(), 3)}` : "");
    time.title = time.dateTime;
  }
}

function patch(old, fresh, mayReorder) {
  if (old.nodeName !== fresh.nodeName) return old.replaceWith(fresh);
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.nodeValue !== fresh.nodeValue) old.nodeValue = fresh.nodeValue;
    return;
  }
  for (const { name } of [...old.attributes]) {
    if (!fresh.hasAttribute(name) && name !== "open") old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  if (old.nodeName === "TBODY" && !mayReorder && old.firstChild) {
    if (old.firstChild.dataset.key !== undefined) return patchRows(old, fresh);
    // Rankings move, but not under the pointer or the focus.
    if (old.matches(":hover, :focus-within")) return;
  }
  const [olds, freshes] = [[...old.childNodes], [...fresh.childNodes]];
  olds.slice(freshes.length).forEach((node) => node.remove());
  freshes.forEach((node, index) => (olds[index] ? patch(olds[index], node, mayReorder) : old.append(node)));
}

// Rows keep their order. They come and go only while nobody points at them.
function patchRows(body, fresh) {
  const olds = new Map([...body.children].map((row) => [row.dataset.key, row]));
  const isInUse = body.matches(":hover, :focus-within");
  let previous = null;
  for (const row of [...fresh.children]) {
    const old = olds.get(row.dataset.key);
    olds.delete(row.dataset.key);
    if (old) patch(old, row, false);
    else if (isInUse) continue;
    else if (previous) previous.after(row);
    else body.prepend(row);
    previous = old ?? row;
  }
  if (!isInUse) olds.forEach((row) => row.remove());
}

// Only the answer to the latest request counts.
let latestRefresh = 0;
let isFiltering = false;

async function refresh(isAsked) {
  if (isFiltering && !isAsked) return;
  isFiltering = isAsked;
  const number = ++latestRefresh;
  const retries = one("[data-retry]");
  const headers = isAsked || retries ? {} : { "x-refresh": "1" };
  // Pages that stand still only need the bar and the sidebar, which the cheapest page has too.
  const isLive = isAsked || retries || one("#main[data-live], #figures");
  let page;
  try {
    page = await load(isLive ? location.href : `${PREFIX}/goto`, { headers });
  } catch {
    document.body.classList.add("offline");
  }
  if (number !== latestRefresh) return;
  isFiltering = false;
  if (!page) return;
  document.body.classList.remove("offline");
  if (retries && !one("[data-retry]", page)) return location.reload();
  if (!isAsked && !getSelection().isCollapsed) return;
  const main = isAsked || one("#main[data-live]") ? ["#main"] : isLive ? ["#outage", "#badges", "#problems", "#figures"] : ["#outage"];
  for (const selector of [...main, "#health", ...(isLive ? ["#sections"] : [])]) {
    const [old, fresh] = [one(selector), one(selector, page)];
    if (old && fresh) patch(old, fresh, isAsked);
  }
  fitTables();
  showCursor();
}

function fitTables() {
  for (const box of all("#main > .table")) {
    box.classList.toggle("fits", box.firstChild.offsetWidth <= box.clientWidth);
  }
}

// From 0 to 1000, like the plots; null while the pointer is on none.
let cursor = null;

function showCursor() {
  for (const plot of all(".plot")) {
    const points = plot.dataset.points.split(" ").filter(Boolean).map((point) => point.split(":").map(Number));
    if (points.length === 0) continue;
    const distances = points.map(([x]) => Math.abs(x - (cursor ?? 1000)));
    const index = distances.lastIndexOf(Math.min(...distances));
    const [x, at] = points[index];
    one(".cursor", plot).setAttribute("d", cursor === null ? "" : `M${x} 0V200`);
    one("h3", plot).dataset.at = cursor === null ? "" : new Date(at).toTimeString().slice(0, 8);
    for (const value of all("[data-values]", plot)) value.textContent = value.dataset.values.split("|")[index];
  }
}

document.addEventListener("pointermove", (event) => {
  const box = event.target.closest?.(".plot svg")?.getBoundingClientRect();
  if (!box && cursor === null) return;
  cursor = box ? ((event.clientX - box.left) / box.width) * 1000 : null;
  showCursor();
});

onReady(() => {
  localize(document);
  fitTables();
  addEventListener("resize", fitTables);
  if (!one("#health")) return;
  const next = async () => {
    if (!document.hidden && !one("#panel")) await refresh(false);
    setTimeout(next, REFRESH_MS);
  };
  setTimeout(next, REFRESH_MS);
  document.addEventListener("visibilitychange", () => document.hidden || one("#panel") || refresh(false));
});
