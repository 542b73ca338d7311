// While an element has data-poll-ms, fetches the page again and updates the elements that have data-live.
// Event streams would use up a browser's six connections to a node with six tabs.
"use strict";

// Changes only what differs, so that the focus, a selection and open details survive.
function update(shown, fresh) {
  if (shown.isEqualNode(fresh)) return;
  if (shown.nodeName !== fresh.nodeName || shown.id !== fresh.id) return shown.replaceWith(fresh);
  if (shown.nodeType === Node.TEXT_NODE) {
    if (fresh.data.startsWith(shown.data)) shown.appendData(fresh.data.slice(shown.length));
    else shown.data = fresh.data;
    return;
  }
  if (shown.nodeName === "DETAILS") fresh.open = shown.open;
  for (const name of shown.getAttributeNames()) if (!fresh.hasAttribute(name)) shown.removeAttribute(name);
  for (const { name, value } of fresh.attributes) shown.setAttribute(name, value);
  const before = [...shown.childNodes];
  const after = [...fresh.childNodes];
  after.forEach((child, index) => (before[index] ? update(before[index], child) : shown.append(child)));
  before.slice(after.length).forEach((child) => child.remove());
}

async function refresh() {
  const url = new URL(location);
  const version = document.getElementById("output")?.dataset.version;
  if (version) url.searchParams.set("output", version);
  const response = await fetch(url, { signal: AbortSignal.timeout(30000) });
  if (response.status === 401 || response.status === 404) return location.reload();
  if (!response.ok) throw new Error(response.statusText);
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  const root = document.documentElement;
  const follows = version && scrollY > 0 && scrollY + innerHeight >= root.scrollHeight - 40;
  document.title = page.title;
  for (const shown of document.querySelectorAll("[data-live]")) {
    const fresh = page.getElementById(shown.id);
    if (!version || fresh.dataset.version !== version) update(shown, fresh);
  }
  if (follows) scrollTo(0, root.scrollHeight);
}

function poll() {
  const pause = document.querySelector("[data-poll-ms]")?.dataset.pollMs;
  if (!pause) return;
  setTimeout(async () => {
    if (!document.hidden) document.getElementById("stale").hidden = await refresh().then(() => true, () => false);
    poll();
  }, pause);
}

poll();
