// Chooses the view by the address, and keeps its data fresh.
import { call } from "./api.js";
import { patch } from "./dom.js";
import { language } from "./i18n.js";
import { showDialog } from "./parts/dialog.js";
import { shell } from "./parts/shell.js";
import { preference, store } from "./store.js";
import { activity } from "./views/activity.js";
import { cluster } from "./views/cluster.js";
import { editor } from "./views/editor.js";
import { locks } from "./views/locks.js";
import { overview } from "./views/overview.js";
import { sources } from "./views/sources.js";
import { task } from "./views/task.js";

const REFRESH_MS = 2000;
/** A master that takes longer counts as silent. */
const PATIENCE = { seconds: 6 };

/** A view has `section`, `title()` and `draw()`; it may have `load(options)` for data of its own, and `unsaved()`. */
function viewOf(hash) {
  const [section, name, action] = hash.split("/").slice(1).map(decoded);
  if (section === "new") return editor(name === "source" ? "source" : "task");
  if (section === "tasks" && name) return action ? editor("task", name) : task(name);
  if (section === "sources" && name) return editor("source", name);
  const plain = new Map(Object.entries({ sources, cluster, locks, activity }));
  return (plain.get(section) ?? overview)();
}

function decoded(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

let view = viewOf(location.hash);

store.draw = () => {
  document.documentElement.lang = language();
  document.documentElement.dataset.theme = preference("theme") ?? "auto";
  const critical = store.overview?.findings.filter((finding) => finding.severity === "Critical").length;
  document.title = `${critical ? `(${critical}) ` : ""}${view.title()} · raft-dm`;
  patch(document.getElementById("app"), shell(view));
  showDialog();
};

store.refresh = async () => {
  try {
    store.session ??= await call("session", {}, PATIENCE);
    const askedAt = performance.now();
    const answer = await call("GetOverview", {}, PATIENCE);
    if (askedAt > store.receivedAt) Object.assign(store, { overview: answer, receivedAt: askedAt });
    await view.load?.(PATIENCE);
    store.error = null;
  } catch (error) {
    store.error = error;
  }
  store.draw();
};

addEventListener("hashchange", () => {
  view = viewOf(location.hash);
  store.dialog = null;
  store.draw();
  scrollTo(0, 0);
  document.querySelector("main").focus({ preventScroll: true });
  store.refresh();
});
addEventListener("beforeunload", (event) => view.unsaved?.() && event.preventDefault());
document.addEventListener("visibilitychange", () => document.hidden || store.refresh());

// Ages go on while no answer comes.
setInterval(() => document.hidden || store.draw(), 1000);
store.draw();
for (;;) {
  await store.refresh();
  await new Promise((resolve) => setTimeout(resolve, document.hidden ? 15 * REFRESH_MS : REFRESH_MS));
}
