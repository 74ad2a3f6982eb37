// The start page: the findings, followed by all tasks.
import { call } from "../api.js";
import { h } from "../dom.js";
import { t } from "../i18n.js";
import { emptyState, heading, progressBar, table, taskLink } from "../parts/basics.js";
import { sparkline } from "../parts/chart.js";
import { findingList } from "../parts/findings.js";
import { loadFraction, timeLeft } from "../parts/load.js";
import { formatLag, formatRate, stateBadge, subtaskList } from "../parts/state.js";
import { hasRole, isStale, store } from "../store.js";

const SPAN_MS = 10 * 60_000;

export function overviewView() {
  let series = new Map();
  const list = subtaskList(100);
  const keyOf = ({ task, source }) => JSON.stringify([task, source]);

  function row(subtask) {
    const { nowMs } = store.overview;
    const line = (metric) => sparkline(series.get(keyOf(subtask)), metric, [nowMs - SPAN_MS, nowMs]);
    const loading = subtask.load && subtask.state !== "Done";
    const progress = () => [
      progressBar(t("Full load"), loadFraction(subtask.load)),
      `${subtask.load.progress} · ${timeLeft(subtask)}`,
    ];
    return [
      keyOf(subtask),
      taskLink(subtask.task),
      subtask.source,
      subtask.worker || "–",
      stateBadge(subtask),
      h("span.trend", loading ? progress() : [line("lagSeconds"), h("span", formatLag(subtask))]),
      h("span.trend", line("rowsPerSecond"), h("span", formatRate(subtask))),
    ];
  }

  function tasks() {
    const { subtasks, sources } = store.overview;
    if (!subtasks.length) return emptyState(sources.length ? t("No tasks yet.") : t("No tasks yet. Add a source first."));
    return table(
      [t("Task"), t("Source"), t("Worker"), t("State"), `#${t("Lag or progress")}`, `#${t("Rows/s")}`],
      list.visible(subtasks).map(row),
    );
  }

  function draw() {
    const { findings, subtasks, sources } = store.overview;
    const healthy = !isStale() && findings.every(({ severity }) => severity === "Notice");
    return [
      heading("h1", t("Needs attention")),
      healthy && h("p.healthy", t("Nothing needs attention.")),
      findingList(findings),
      h(
        "section.card.tasks",
        heading(
          "h2",
          t("Tasks"),
          list.search(subtasks),
          sources.length
            ? hasRole("operator") && h("a.button.primary", { href: "#/new/task" }, t("New task"))
            : hasRole("admin") && h("a.button.primary", { href: "#/new/source" }, t("New source")),
        ),
        tasks(),
        list.rest(subtasks),
      ),
    ];
  }

  async function load(options) {
    const sources = list.visible(store.overview.subtasks).map(({ source }) => source);
    const history = await call("GetHistory", { afterMs: store.overview.nowMs - SPAN_MS, points: 40, sources }, options);
    series = new Map(history.series.map((entry) => [keyOf(entry), entry]));
  }

  return { section: "", title: () => t("Overview"), draw, load };
}
