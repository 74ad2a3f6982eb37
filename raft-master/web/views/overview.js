// First what needs a person, then all tasks.
import { call } from "../api.js";
import { h } from "../dom.js";
import { t } from "../i18n.js";
import { bar, empty, heading, table, taskLink } from "../parts/basics.js";
import { sparkline } from "../parts/chart.js";
import { findingList } from "../parts/findings.js";
import { share, timeLeft } from "../parts/load.js";
import { lag, rate, state, subtaskList } from "../parts/state.js";
import { isStale, may, store } from "../store.js";

const SPAN_MS = 10 * 60_000;

export function overview() {
  let series = new Map();
  const list = subtaskList(100);
  const keyOf = ({ task, source }) => JSON.stringify([task, source]);

  function row(subtask) {
    const { nowMs } = store.overview;
    const line = (values) => sparkline(series.get(keyOf(subtask)), values, [nowMs - SPAN_MS, nowMs]);
    const loading = subtask.load && subtask.state !== "Done";
    const progress = () => [bar(t("Full load"), share(subtask.load)), `${subtask.load.progress} · ${timeLeft(subtask)}`];
    return [
      keyOf(subtask),
      taskLink(subtask.task),
      subtask.source,
      subtask.worker || "–",
      state(subtask),
      h("span.trend", loading ? progress() : [line("lagSeconds"), h("span", lag(subtask))]),
      h("span.trend", line("rowsPerSecond"), h("span", rate(subtask))),
    ];
  }

  function tasks() {
    const { subtasks, sources } = store.overview;
    if (!subtasks.length)
      return empty(sources.length ? t("There is no task yet.") : t("There is no task yet. Add a source first."));
    return table(
      [t("Task"), t("Source"), t("Worker"), t("State"), `#${t("Lag or progress")}`, `#${t("Rows/s")}`],
      list.of(subtasks).map(row),
    );
  }

  function draw() {
    const { findings, subtasks, sources } = store.overview;
    const calm = !isStale() && findings.every(({ severity }) => severity === "Notice");
    return [
      heading("h1", t("Needs attention")),
      calm && h("p.calm", t("Nothing needs a person now.")),
      findingList(findings),
      h(
        "section.card.tasks",
        heading(
          "h2",
          t("Tasks"),
          list.search(subtasks),
          sources.length
            ? may("operator") && h("a.button.primary", { href: "#/new/task" }, t("New task"))
            : may("admin") && h("a.button.primary", { href: "#/new/source" }, t("New source")),
        ),
        tasks(),
        list.rest(subtasks),
      ),
    ];
  }

  async function load(options) {
    const sources = list.of(store.overview.subtasks).map(({ source }) => source);
    const history = await call("GetHistory", { afterMs: store.overview.nowMs - SPAN_MS, points: 40, sources }, options);
    series = new Map(history.series.map((one) => [keyOf(one), one]));
  }

  return { section: "", title: () => t("Overview"), draw, load };
}
