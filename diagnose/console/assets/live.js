// Keeps a page current by fetching it again and patching what changed, so that focus, selection and scroll position
// stay. A page without live updates only follows the servers' health. Without this script the pages work the same, and
// are reloaded by hand.

const REQUEST_TIMEOUT_MS = 20_000;
const LOOKUP_TIMEOUT_MS = 70_000; // for a page that may search the logs
const PULSE_MS = 10_000;
const HOME_KEY = "home"; // in the local storage, which no other port of this host can read

/**
 * The values of the form's fields, by name. They outlast the page of an outage, which has no form.
 * @type {Map<string, string>}
 */
const typed = new Map();

/**
 * Returns the fields that a user can change.
 * @returns {NodeListOf<HTMLInputElement | HTMLSelectElement | HTMLTextAreaElement>}
 */
function fields() {
  return document.querySelectorAll("input:not([type=hidden]), select, textarea");
}

/**
 * Makes a node equal to another, and keeps the descendants that did not change.
 * @param {ChildNode} shown
 * @param {ChildNode} fresh
 * @returns {void}
 */
function patch(shown, fresh) {
  if (shown instanceof HTMLDetailsElement && fresh instanceof HTMLDetailsElement) fresh.open = shown.open;
  if (shown.isEqualNode(fresh)) return;
  if (!shown.cloneNode(false).isEqualNode(fresh.cloneNode(false))) {
    shown.replaceWith(fresh);
    return;
  }
  const before = [...shown.childNodes];
  const after = [...fresh.childNodes];
  after.forEach((node, i) => (before[i] ? patch(before[i], node) : shown.appendChild(node)));
  before.slice(after.length).forEach((node) => node.remove());
}

/**
 * Fetches a page.
 * @param {string} url
 * @param {number} timeout in milliseconds
 * @returns {Promise<Document | null>} null if the console is gone or this browser is no longer signed in
 */
async function load(url, timeout = REQUEST_TIMEOUT_MS) {
  try {
    const response = await fetch(url, { signal: AbortSignal.timeout(timeout) });
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    return page.getElementById("content") ? page : null;
  } catch {
    return null;
  }
}

/**
 * Shows a fetched page. Without one it hides the old data, which may no longer be true.
 * @param {Document | null} page
 * @returns {void}
 */
function show(page) {
  document.body.classList.toggle("disconnected", !page);
  document.getElementById("disconnected")?.toggleAttribute("hidden", Boolean(page));
  const focused = document.activeElement;
  for (const field of fields()) typed.set(field.name, field.value);
  for (const region of document.querySelectorAll("[data-live]")) {
    const fresh = page?.getElementById(region.id);
    if (fresh) patch(region, fresh);
  }
  for (const field of fields()) {
    const value = typed.get(field.name) ?? field.value;
    if (field.value !== value) field.value = value;
    if (!focused?.isConnected && focused?.getAttribute("name") === field.name) field.focus({ preventScroll: true });
  }
  if (focused instanceof HTMLAnchorElement && !focused.isConnected) {
    [...document.links].find((link) => link.href === focused.href)?.focus({ preventScroll: true });
  }
}

/**
 * Updates the page at the button's interval, unless it is paused or not visible.
 * @param {HTMLElement} button
 * @returns {void}
 */
function start(button) {
  let paused = false;
  let loading = false;
  /** @returns {Promise<void>} */
  const update = async () => {
    if (paused || loading || document.hidden) return;
    loading = true;
    const page = await load(location.href);
    loading = false;
    if (!paused) show(page);
  };
  button.addEventListener("click", () => {
    paused = !paused;
    button.textContent = paused ? "Resume updates" : "Pause updates";
    void update();
  });
  button.hidden = false;
  document.addEventListener("visibilitychange", update);
  setInterval(update, Number(button.dataset.seconds) * 1000);
  followHealth(() => paused, true);
}

/**
 * Follows the servers' health, and fetches the page itself if it may have become wrong.
 * @param {() => boolean} active whether the page needs this now
 * @param {boolean} frozen whether the page must stay as it is while the same replicas answer
 * @returns {void}
 */
function followHealth(active, frozen) {
  let loading = false;
  /** @returns {Promise<void>} */
  const update = async () => {
    if (loading || document.hidden || !active()) return;
    loading = true;
    const pulse = await load("./pulse");
    const shown = document.getElementById("context");
    const fresh = pulse?.getElementById("context");
    const keys = frozen || document.querySelector("[data-costly]") ? ["answering"] : ["answering", "population"];
    if (!shown || !fresh) {
      show(null);
    } else if (keys.some((key) => fresh.dataset[key] !== shown.dataset[key]) || document.body.matches(".disconnected")) {
      show(await load(location.href, LOOKUP_TIMEOUT_MS));
    } else if (!frozen) {
      patch(shown, fresh);
    }
    loading = false;
  };
  document.addEventListener("visibilitychange", update);
  setInterval(update, PULSE_MS);
}

/**
 * Remembers the address of the overview, or offers it on the page for a sign-in that has failed.
 * @param {HTMLElement | null} offer the paragraph with the link, on that page
 * @returns {void}
 */
function keepHome(offer) {
  try {
    const here = new URL(".", location.href).pathname;
    const home = localStorage.getItem(HOME_KEY);
    if (!offer) {
      localStorage.setItem(HOME_KEY, here);
    } else if (home === here) {
      localStorage.removeItem(HOME_KEY); // that session has ended
    } else if (home && /^\/\w+\/$/.test(home)) {
      offer.querySelector("a")?.setAttribute("href", home);
      offer.hidden = false;
    }
  } catch {
    // The browser allows no storage.
  }
}

const resume = document.getElementById("resume");
const pause = document.getElementById("pause");
keepHome(resume);
if (pause) start(pause);
else if (!resume) followHealth(() => true, false);
