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

  // "g" and then a section's key goes there.
  let goPressed = 0;
  addEventListener("keydown", (e) => {
    if (e.target.closest("input, select, textarea") || e.ctrlKey || e.metaKey || e.altKey) return;
    if (Date.now() - goPressed < 1500) document.querySelector(`nav a[data-key="${CSS.escape(e.key)}"]`)?.click();
    goPressed = e.key === "g" ? Date.now() : 0;
  });

  if (!("live" in document.body.dataset)) return;

  // patch makes a node like its newer version in place, so that focus, scrolling and typed text stay.
  function patch(node, next) {
    if (node.nodeName !== next.nodeName) return node.replaceWith(next);
    if (node.nodeType !== Node.ELEMENT_NODE) {
      if (node.nodeValue !== next.nodeValue) node.nodeValue = next.nodeValue;
      return;
    }
    for (const { name } of [...node.attributes]) if (!next.hasAttribute(name) && name !== "open") node.removeAttribute(name);
    for (const { name, value } of next.attributes) if (node.getAttribute(name) !== value) node.setAttribute(name, value);
    const have = [...node.childNodes], want = [...next.childNodes];
    want.forEach((child, i) => (have[i] ? patch(have[i], child) : node.append(child)));
    have.slice(want.length).forEach((child) => child.remove());
  }

  let fresh = Date.now(), paused = false, loading = false, again = false, signedOut = false, stream;

  async function refresh() {
    if (loading) return void (again = true);
    loading = true;
    try {
      const answer = await fetch(location.href, { signal: AbortSignal.timeout(8000) });
      signedOut = answer.status === 401;
      if (answer.ok) {
        const page = new DOMParser().parseFromString(await answer.text(), "text/html");
        const log = $("log"), following = log && log.scrollHeight - log.scrollTop - log.clientHeight < 24;
        patch($("main"), page.getElementById("main"));
        if (following) log.scrollTop = log.scrollHeight;
        fresh = Date.now();
      }
    } catch {
      // report shows how old the page is.
    }
    loading = false;
    report();
    if (again) {
      again = false;
      refresh();
    }
  }

  function report() {
    const stale = !paused && !document.hidden && Date.now() - fresh > staleAfter;
    const word = paused ? "paused" : stale ? "not live" : "live";
    if ($("stream").textContent !== word) {
      $("stream").textContent = word;
      $("stream").className = "badge " + (paused ? "idle" : stale ? "bad" : "good");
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
  if ($("log")) $("log").scrollTop = $("log").scrollHeight;
  setInterval(report, 1000);
  resume();
});
