// @ts-check
// Fetches the page again and again, and changes only what differs. So focus, selection and scrolling stay as they are.

const pauseMS = 1000;
// After this time without an answer, the numbers are hidden. The request itself has longer, so that the server can say who hangs.
const staleMS = 8000;
const timeoutMS = 20000;

const main = /** @type {HTMLElement} */ (document.querySelector("main"));
const live = /** @type {HTMLElement} */ (document.getElementById("live"));
const lost = /** @type {HTMLElement} */ (document.getElementById("lost"));

let lastAnswer = new Date();

/**
 * Returns what identifies a node among its siblings, or "" if only its position does.
 * @param {Node} node
 * @returns {string}
 */
function keyOf(node) {
  return node instanceof Element ? node.id || node.getAttribute("data-key") || "" : "";
}

/**
 * Makes a node of the page equal to a fresh node with the same name.
 * @param {Node} shown
 * @param {Node} fresh
 * @returns {void}
 */
function update(shown, fresh) {
  if (shown.isEqualNode(fresh)) return;
  if (!(shown instanceof Element && fresh instanceof Element)) {
    shown.nodeValue = fresh.nodeValue;
    return;
  }
  for (const name of shown.getAttributeNames()) {
    if (!fresh.hasAttribute(name)) shown.removeAttribute(name);
  }
  for (const { name, value } of Array.from(fresh.attributes)) {
    if (shown.getAttribute(name) !== value) shown.setAttribute(name, value);
  }
  updateChildren(shown, fresh);
}

/**
 * @param {Element} shown
 * @param {Element} fresh
 * @returns {void}
 */
function updateChildren(shown, fresh) {
  const wanted = Array.from(fresh.childNodes);
  const keys = new Set(wanted.map(keyOf));
  /** @type {Map<string, Node>} */
  const byKey = new Map();
  for (const child of Array.from(shown.childNodes)) {
    const key = keyOf(child);
    if (key && keys.has(key)) byKey.set(key, child);
    else if (key) child.remove();
  }
  /** @type {Node | null} */
  let next = shown.firstChild;
  for (const child of wanted) {
    const key = keyOf(child);
    const match = key ? byKey.get(key) : next && !keyOf(next) && next.nodeName === child.nodeName ? next : undefined;
    byKey.delete(key);
    if (match) update(match, child);
    if (next && match === next) next = next.nextSibling;
    else shown.insertBefore(match ?? child, next);
  }
  while (next) {
    const extra = next;
    next = next.nextSibling;
    shown.removeChild(extra);
  }
}

/**
 * Says that the connection is lost, and hides the old numbers. "" means that it works.
 * @param {string} reason
 * @returns {void}
 */
function showLoss(reason) {
  const text = reason && `Connection lost: ${reason} The last answer came at ${lastAnswer.toLocaleTimeString()}. Trying again.`;
  if (lost.textContent !== text) lost.textContent = text; // a screen reader reads each change aloud
  lost.hidden = !reason;
  document.body.classList.toggle("lost", Boolean(reason));
  live.textContent = reason ? "Not connected" : `${main.dataset.live}, ${lastAnswer.toLocaleTimeString()}`;
}

/** @returns {Promise<void>} */
async function refresh() {
  const abort = new AbortController();
  const timers = [
    setTimeout(() => abort.abort(), timeoutMS),
    setTimeout(() => showLoss("the answer is overdue."), Math.max(pauseMS, lastAnswer.getTime() + staleMS - Date.now())),
  ];
  try {
    const answer = await fetch(location.pathname + location.search, { signal: abort.signal });
    const fresh = new DOMParser().parseFromString(await answer.text(), "text/html").querySelector("main");
    if (!answer.ok || !fresh) {
      showLoss("this address is no longer valid. Use the one that the command has printed.");
      return;
    }
    update(main, fresh);
    lastAnswer = new Date();
    showLoss("");
  } catch {
    showLoss("the command that serves this page does not answer.");
  } finally {
    timers.forEach((timer) => clearTimeout(timer));
  }
}

/**
 * Waits until the next refresh. A hidden page asks for nothing.
 * @returns {Promise<void>}
 */
async function pause() {
  await new Promise((resolve) => setTimeout(resolve, pauseMS));
  while (document.hidden) {
    await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
  }
}

showLoss("");
for (;;) {
  await pause();
  await refresh();
}

export {};
