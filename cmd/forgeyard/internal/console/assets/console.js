// Keeps an open page current, and says so when it cannot. Every page also works without this script.
"use strict";
document.documentElement.dataset.theme = localStorage.getItem("theme") || "";

addEventListener("DOMContentLoaded", () => {
  const $ = (id) => document.getElementById(id);
  const staleAfter = 4000; // ms without a fresh page

  $("theme").hidden = false;
  $("theme").onclick = () => {
    const root = document.documentElement;
    const dark = root.dataset.theme ? root.dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
    localStorage.setItem("theme", (root.dataset.theme = dark ? "light" : "dark"));
  };

  // The answer to a POST takes an address that can be loaded again, so that Back and Reload send nothing.
  if ($("address")) history.replaceState(null, "", $("address").href);

  // Back may restore a page from memory in spite of no-store. If its form was sent, the page must say what has become
  // of that, and must no longer hold a secret's value.
  let sent = false;
  addEventListener("submit", (e) => (sent ||= e.target.method === "post"));
  addEventListener("pageshow", (e) => e.persisted && sent && location.reload());

  // What was typed outlasts a new sign-in. Secrets, and the ticks and names that accept a risk, must be given again.
  if ($("who")) {
    const fields = () => [...document.querySelectorAll("main :is(input, textarea, select)[name]")]
      .filter((field) => !field.matches("[type=hidden], [type=checkbox], [type=password], [data-secret], [name=typed]"));
    const keyOf = (field) => [field.form?.id, field.name, field.type === "radio" && field.value].join();
    const stateOf = (field) => (field.type === "radio" ? "checked" : "value");
    const here = () => location.pathname + location.search, draft = JSON.parse(sessionStorage.getItem("draft"));
    if (draft?.address !== here()) sessionStorage.removeItem("draft");
    else if (draft.interrupted) for (const field of fields()) field[stateOf(field)] = draft.fields[keyOf(field)] ?? field[stateOf(field)];
    $("who").parentNode.addEventListener("submit", () => sessionStorage.removeItem("draft"));
    addEventListener("input", () => {
      const typed = Object.fromEntries(fields().map((field) => [keyOf(field), field[stateOf(field)]]));
      sessionStorage.setItem("draft", JSON.stringify({ address: here(), fields: typed }));
    });
  } else if (sessionStorage.getItem("draft")) {
    sessionStorage.setItem("draft", JSON.stringify({ ...JSON.parse(sessionStorage.getItem("draft")), interrupted: true }));
  }

  // "g" and then a section's key goes there; "/" goes to the search.
  let goPressed = 0;
  addEventListener("keydown", (e) => {
    if (e.target.closest("input, select, textarea") || e.ctrlKey || e.metaKey || e.altKey) return;
    if (e.key === "/" && document.querySelector("[type=search]")) {
      e.preventDefault();
      document.querySelector("[type=search]").focus();
    }
    if (Date.now() - goPressed < 1500) document.querySelector(`nav a[data-key="${CSS.escape(e.key)}"]`)?.click();
    goPressed = e.key === "g" ? Date.now() : 0;
  });

  // centre scrolls only the box, not the page.
  function centre(box, target) {
    if (!box || !target) return;
    const outer = box.getBoundingClientRect(), inner = target.getBoundingClientRect();
    box.scrollBy(inner.left - outer.left - (outer.width - inner.width) / 2, inner.top - outer.top - outer.height / 3);
  }

  function openLog() {
    const log = $("log"), line = log && $("L" + log.dataset.focus);
    if (line) centre(log, line);
    else if (log) log.scrollTop = log.scrollHeight;
  }

  openLog();
  // The end of a log that is still being written must be in sight, unless the visitor has returned to another place.
  const isNewVisit = performance.getEntriesByType("navigation")[0].type === "navigate" && !location.hash;
  if (isNewVisit) document.querySelector("#log[data-running], #log[data-tail]")?.scrollIntoView({ block: "nearest" });
  for (const [box, target] of [["nav", "[aria-current]"], [".graph", ".selected"], [".hits", ".picked"]]) {
    centre(document.querySelector(box), document.querySelector(`${box} ${target}`));
  }

  // A click on a line's number puts it into the address; with Shift, the lines from the last click to it.
  let anchor = 0;
  addEventListener("click", (e) => {
    const number = e.target.closest("#log div[id^=L] > a");
    if (!number || e.ctrlKey || e.metaKey) return;
    e.preventDefault();
    const line = Number(number.textContent), address = new URL(number.href);
    if (!e.shiftKey || !anchor) anchor = line;
    const first = Math.min(anchor, line), last = Math.max(anchor, line);
    address.searchParams.set("line", first === last ? first : `${first}-${last}`);
    history.replaceState(null, "", address);
    for (const row of $("log").querySelectorAll("div")) row.classList.toggle("picked", row.id.slice(1) >= first && row.id.slice(1) <= last);
  });

  if (!("live" in document.body.dataset)) return;

  // patch makes a node like its newer version in place, so that focus, scrolling, a selection and typed text stay.
  // Children with an id are matched by it, the others by their order.
  function patch(node, next) {
    if (node.nodeType !== Node.ELEMENT_NODE) {
      if (node.nodeValue !== next.nodeValue) node.nodeValue = next.nodeValue;
      return;
    }
    if (next.hasAttribute("data-unchanged") || node.isEqualNode(next)) return;
    const ours = (name) => name !== "open"; // the visitor folds and unfolds
    for (const { name } of [...node.attributes]) if (!next.hasAttribute(name) && ours(name)) node.removeAttribute(name);
    for (const { name, value } of next.attributes) if (node.getAttribute(name) !== value && ours(name)) node.setAttribute(name, value);
    const idOf = (n) => n.getAttribute?.("id");
    const want = [...next.childNodes], ids = new Set(want.map(idOf)), byID = new Map();
    for (const child of [...node.childNodes].filter(idOf)) ids.has(idOf(child)) ? byID.set(idOf(child), child) : child.remove();
    let at = node.firstChild;
    for (const child of want) {
      const old = idOf(child) ? byID.get(idOf(child)) : at && !idOf(at) ? at : null;
      if (old?.nodeName !== child.nodeName) {
        node.insertBefore(child, at);
        continue;
      }
      // Moving a node would end a selection in it, so what stands before it goes instead.
      while (at && at !== old) {
        const stale = at;
        at = at.nextSibling;
        stale.remove();
      }
      if (at) at = at.nextSibling;
      else node.append(old);
      patch(old, child);
    }
    while (at) {
      const stale = at;
      at = at.nextSibling;
      stale.remove();
    }
  }

  // The log follows its end until the visitor scrolls up, picks a line or selects text. Then the job and its lines stay.
  function reading() {
    const log = $("log"), selection = getSelection();
    if (!log) return false;
    return log.scrollHeight - log.scrollTop - log.clientHeight > 24 || Boolean(log.querySelector(".picked")) || !selection.isCollapsed && selection.containsNode(log, true);
  }

  function request() {
    const address = new URL(location.href), shown = $("log")?.dataset;
    if (reading() && shown.job) for (const [name, value] of [["job", shown.job], ["attempt", shown.attempt], ["from", shown.first]]) address.searchParams.set(name, value);
    return fetch(address, { headers: { "Forgeyard-Refresh": "1", "Forgeyard-Have-Log": shown?.key ?? "" }, signal: AbortSignal.timeout(8000) });
  }

  let fresh = Date.now(), paused = false, loading = false, again = false, signedOut = false, stream;

  // A page that is slow to make rests between refreshes, so that one visitor cannot keep a core of the daemon busy.
  const restAfter = (took) => (took < 100 ? 0 : Math.min(3 * took, 1500));
  const [loaded] = performance.getEntriesByType("navigation");
  let rested = restAfter(loaded.responseStart - loaded.requestStart), restUntil = Date.now() + rested;

  async function refresh() {
    if (loading) return void (again = true);
    if (Date.now() < restUntil) return;
    loading = true;
    const began = Date.now();
    try {
      const held = reading(), answer = await request();
      signedOut = answer.status === 401;
      if (answer.ok) {
        const page = new DOMParser().parseFromString(await answer.text(), "text/html");
        const before = $("log")?.dataset.key;
        const sameLines = held && !$("log")?.hasAttribute("data-tail"); // a service's log always answers with its newest lines
        const chosen = [...document.querySelectorAll("main select")].map((select) => [select, select.value]);
        if (sameLines || !reading()) patch($("main"), page.getElementById("main")); // else the answer has other lines than those being read
        for (const [select, value] of chosen) if (select.value !== value) select.value = value; // A new option must not replace the chosen one.
        if (!held && $("log")?.dataset.key !== before) openLog();
        fresh = Date.now();
      }
    } catch {
      // report shows how old the page is.
    }
    loading = false;
    restUntil = Date.now() + (rested = restAfter(Date.now() - began));
    report();
    if (again) {
      again = false;
      refresh();
    }
  }

  function report() {
    const stale = !paused && !document.hidden && Date.now() - fresh > staleAfter + rested;
    const word = paused ? "paused" : stale ? "not updating" : "updating";
    if ($("stream").textContent !== word) {
      $("stream").textContent = word;
      $("stream").className = "badge " + (stale ? "bad" : "idle");
      $("lost").hidden = !stale;
      $("lost").textContent = `This daemon does not answer, or your session has ended. The page is frozen as of ${new Date(fresh).toLocaleTimeString()}. ` +
        "It keeps trying; any other daemon serves the same console.";
      document.body.classList.toggle("frozen", stale);
    }
    if (signedOut) location.reload();
    if (stream?.readyState === EventSource.CLOSED) connect(); // after an error status a browser gives up
  }

  // A hidden or paused page holds no stream: browsers allow only six connections to a host.
  function connect() {
    stream?.close();
    stream = paused || document.hidden ? undefined : new EventSource("/console/live");
    if (stream) stream.onmessage = stream.onerror = refresh;
  }

  function resume() {
    if (!document.body.classList.contains("frozen")) fresh = Math.max(fresh, Date.now() - staleAfter / 2);
    connect();
    report();
  }

  $("pause").hidden = false;
  $("pause").onclick = () => {
    paused = !paused;
    $("pause").textContent = paused ? "Resume" : "Pause";
    resume();
  };
  document.addEventListener("visibilitychange", resume);
  addEventListener("change", (e) => {
    const form = e.target.closest("form[data-submit-on-change]");
    if (!form) return;
    history.replaceState(null, "", "?" + new URLSearchParams(new FormData(form)));
    refresh();
  });
  setInterval(report, 1000);
  resume();
});
