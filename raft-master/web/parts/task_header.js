// The title of a task and the links between its views.
import { h } from "../dom.js";
import { t } from "../i18n.js";
import { store } from "../store.js";
import { cutoverHref, heading, tablesHref, taskHref, verificationHref } from "./basics.js";

export const replicates = (mode) => ["all", "incremental", "load&sync"].includes(mode);

/** Renders the header of the view `current`, which is the function that returns its link. */
export function taskHeader(task, current, ...actions) {
  const subtask = store.overview.subtasks.find((item) => item.task === task);
  const link = (href, text) => h("a", { href: href(task), "aria-current": href === current && "page" }, text);
  return [
    heading("h1", task, actions),
    subtask &&
      h(
        "nav.views",
        { "aria-label": t("Task {task}", { task }) },
        link(taskHref, t("Status")),
        link(tablesHref, t("Tables")),
        link(verificationHref, t("Verification")),
        replicates(subtask.mode) && link(cutoverHref, t("Cutover")),
      ),
  ];
}
