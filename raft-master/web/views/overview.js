// The start page: the findings, all tasks and the health check.

import { call } from "../api.js";
import { h } from "../dom.js";
import { t } from "../i18n.js";
import { emptyState, heading, progressBar, table, taskLink } from "../parts/basics.js";
import { sparkline } from "../parts/chart.js";
import { doctorFindings, doctorSection, runDoctorIfDue } from "../parts/doctor.js";
import { findingList } from "../parts/findings.js";
import { finishedMigration } from "../parts/finish.js";
import { loadFraction, timeLeft } from "../parts/load.js";
import { migrationCard, migrationOf, phaseName } from "../parts/migration.js";
import { formatLag, formatRate, stateBadge, subtaskList } from "../parts/state.js";
import { hasRole, isStale, store } from "../store.js";

const SPAN_MS = 10 * 60_000;

/** With more tasks, the table shows the phases. */
const MAX_MIGRATION_CARDS = 3;

const hasProblems = (findings) => findings.some(({ severity }) => severity !== "Notice");

/** Summarises a cluster for which the leader reports no problem. */
function verdict(subtasks) {
  const diagnosed = doctorFindings();
  if (diagnosed.some(({ severity }) => severity === "Critical"))
    return h("p.error", t("The health check below found a critical problem."));
  // A subtask that is starting may be about to fail again.
  if (subtasks.some(({ state }) => ["Starting", "StateUnknown"].includes(state)))
    return h("p.pending", t("Waiting for tasks to report their state…"));
  return h(
    "p.healthy",
    hasProblems(diagnosed) ? t("No task needs attention. The health check below has warnings.") : t("Nothing needs attention."),
  );
}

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
      ...(store.overview.standalone ? [] : [subtask.worker || "–"]),
      phaseName(migrationOf(subtask.task)),
      stateBadge(subtask),
      h("span.trend", loading ? progress() : [line("lagSeconds"), h("span", formatLag(subtask))]),
      h("span.trend", line("rowsPerSecond"), h("span", formatRate(subtask))),
    ];
  }

  function tasks() {
    const { subtasks, standalone } = store.overview;
    if (!subtasks.length) return emptyState(t("No tasks yet."));
    return table(
      [
        t("Task"),
        t("Source"),
        ...(standalone ? [] : [t("Worker")]),
        t("Phase"),
        t("State"),
        `#${t("Lag or progress")}`,
        `#${t("Rows/s")}`,
      ],
      list.visible(subtasks).map(row),
    );
  }

  function draw() {
    const { findings, subtasks, sources, migrations } = store.overview;
    const cards =
      migrations.length > MAX_MIGRATION_CARDS ? [] : migrations.map((item) => migrationCard(item, taskLink(item.task)));
    return [
      heading("h1", hasProblems(findings) ? t("Needs attention") : t("Overview")),
      hasProblems(findings) && findingList(findings),
      finishedMigration(),
      h("div", cards),
      !isStale() && !hasProblems(findings) && verdict(subtasks),
      !hasProblems(findings) && findingList(findings),
      h(
        "section.card.tasks",
        heading(
          "h2",
          t("Tasks"),
          list.search(subtasks),
          sources.length
            ? hasRole("operator") && h("a.button.primary", { href: "#/new/task" }, t("New task"))
            : hasRole("admin") && [
                h("a.button", { href: "#/new/source" }, t("New source")),
                h("a.button.primary", { href: "#/new/migration" }, t("New migration")),
              ],
        ),
        tasks(),
        list.rest(subtasks),
      ),
      sources.length > 0 && doctorSection(),
    ];
  }

  async function load(options) {
    runDoctorIfDue();
    const sources = list.visible(store.overview.subtasks).map(({ source }) => source);
    const history = await call("GetHistory", { afterMs: store.overview.nowMs - SPAN_MS, points: 40, sources }, options);
    series = new Map(history.series.map((entry) => [keyOf(entry), entry]));
  }

  return { section: "", title: () => t("Overview"), draw, load };
}
