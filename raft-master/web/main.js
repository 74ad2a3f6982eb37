// Selects the view from the URL and refreshes its data periodically.
import { loadAdvice } from "./advice.js";
import { call } from "./api.js";
import { patch } from "./dom.js";
import { language } from "./i18n.js";
import { syncDialogElement } from "./parts/dialog.js";
import { hasEnded, watchForFinish } from "./parts/finish.js";
import { pageShell } from "./parts/shell.js";
import { preference, store } from "./store.js";
import { activityView } from "./views/activity.js";
import { clusterView } from "./views/cluster.js";
import { cutoverView } from "./views/cutover.js";
import { editorView } from "./views/editor.js";
import { locksView } from "./views/locks.js";
import { overviewView } from "./views/overview.js";
import { sourcesView } from "./views/sources.js";
import { tablesView } from "./views/tables.js";
import { taskView } from "./views/task.js";
import { verificationView } from "./views/verification.js";

const REFRESH_INTERVAL_MS = 2000;
/** The timeout after which a master counts as unresponsive. */
const REFRESH_OPTIONS = { seconds: 6 };

/** Creates the view for a URL hash. A view has `section`, `title()`, `draw()`, and optionally `load(options)` and `unsaved()`. */
function viewForHash(hash) {
  const [section, name, action] = hash.split("/").slice(1).map(decodeSegment);
  if (section === "new") return editorView(name === "source" ? "source" : "task", undefined, name === "migration");
  if (section === "tasks" && name && ["verification", "diff"].includes(action)) return verificationView(name);
  if (section === "tasks" && name && action === "tables") return tablesView(name);
  if (section === "tasks" && name && action === "cutover") return cutoverView(name);
  if (section === "tasks" && name) return action ? editorView("task", name) : taskView(name);
  if (section === "sources" && name) return editorView("source", name);
  const simpleViews = new Map(
    Object.entries({ sources: sourcesView, cluster: clusterView, locks: locksView, activity: activityView }),
  );
  return (simpleViews.get(section) ?? overviewView)();
}

function decodeSegment(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

let view = viewForHash(location.hash);

store.draw = () => {
  document.documentElement.lang = language();
  document.documentElement.dataset.theme = preference("theme") ?? "auto";
  const critical = !hasEnded() && store.overview?.findings.filter((finding) => finding.severity === "Critical").length;
  document.title = `${critical ? `(${critical}) ` : ""}${view.title()} · raft-dm`;
  patch(document.getElementById("app"), pageShell(view));
  syncDialogElement();
};

store.refresh = async () => {
  try {
    store.session ??= await call("session", {}, REFRESH_OPTIONS);
    await loadAdvice(REFRESH_OPTIONS);
    const requestedAt = performance.now();
    const response = await call("GetOverview", {}, REFRESH_OPTIONS);
    if (requestedAt > store.receivedAt) Object.assign(store, { overview: response, receivedAt: requestedAt });
    watchForFinish();
    await view.load?.(REFRESH_OPTIONS);
    store.error = null;
  } catch (error) {
    store.error = error;
  }
  store.draw();
};

addEventListener("hashchange", () => {
  view = viewForHash(location.hash);
  store.dialog = null;
  store.draw();
  scrollTo(0, 0);
  document.querySelector("main").focus({ preventScroll: true });
  store.refresh();
});
addEventListener("beforeunload", (event) => view.unsaved?.() && event.preventDefault());
document.addEventListener("visibilitychange", () => document.hidden || store.refresh());

// Keep the displayed ages current even if no response arrives.
setInterval(() => document.hidden || store.draw(), 1000);
store.draw();
for (;;) {
  await store.refresh();
  await new Promise((resolve) => setTimeout(resolve, document.hidden ? 15 * REFRESH_INTERVAL_MS : REFRESH_INTERVAL_MS));
}
