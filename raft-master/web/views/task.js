// One task: each of its sources with graphs, and a summary of its verification.

import { call } from "../api.js";
import { h } from "../dom.js";
import { formatCompact, formatDuration } from "../format.js";
import { t } from "../i18n.js";
import { button, definitionList, emptyState, heading, tabs, taskHref, verificationHref } from "../parts/basics.js";
import { chart } from "../parts/chart.js";
import { findingList } from "../parts/findings.js";
import { chooseReload, loadProgress } from "../parts/load.js";
import { migrationCard, migrationOf } from "../parts/migration.js";
import { formatLag, formatRate, shouldRun, stateBadge, subtaskList } from "../parts/state.js";
import { confirmDeleteTask, pauseOrResumeTask } from "../parts/task_actions.js";
import { replicates, taskHeader } from "../parts/task_header.js";
import { confirmStartTask } from "../parts/task_start.js";
import { runningDiff, verificationSection } from "../parts/verification.js";
import { hasRole, store } from "../store.js";

const SPANS = [
  [5, () => t("{n} min", { n: 5 })],
  [60, () => t("{n} h", { n: 1 })],
  [360, () => t("{n} h", { n: 6 })],
  [1440, () => t("{n} h", { n: 24 })],
];

export function taskView(name) {
  let minutes = 5;
  let series = [];
  const list = subtaskList(20);
  const subtasks = () => store.overview.subtasks.filter((subtask) => subtask.task === name);
  const span = () => [store.overview.nowMs - minutes * 60_000, store.overview.nowMs];

  function actions(all) {
    const some = (...states) => all.some((subtask) => states.includes(subtask.state));
    const begin = () =>
      confirmStartTask(all[0], { stored: name }, { restart: !all.every(({ state }) => state === "NotStarted") });
    return [
      some("PausedByUser", "Failed") && button(t("Resume"), () => pauseOrResumeTask("Resume", name), { style: "primary" }),
      all.some(shouldRun) && button(t("Pause"), () => pauseOrResumeTask("Pause", name)),
      some("NotStarted")
        ? button(t("Start…"), begin, { style: "primary" })
        : all.every((subtask) => subtask.state === "PausedByUser") && button(t("Restart…"), begin),
      h("a.button", { href: `${taskHref(name)}/edit` }, hasRole("operator") ? t("Edit") : t("View configuration")),
      replicates(all[0].mode) && button(t("Reload…"), () => chooseReload(name)),
      button(t("Delete…"), () => confirmDeleteTask(all[0])),
    ];
  }

  function source(subtask) {
    const samples = series.find((entry) => entry.source === subtask.source);
    return h(
      "section.card",
      { key: subtask.source },
      heading("h2", t("Source {source}", subtask), stateBadge(subtask)),
      definitionList(
        [t("Source"), store.overview.sources.find((entry) => entry.source === subtask.source)?.address || "–"],
        [t("Target"), subtask.target || "–"],
        !store.overview.standalone && [t("Worker"), subtask.worker || "–"],
        [t("Lag"), formatLag(subtask)],
        [t("Rows/s"), formatRate(subtask)],
        subtask.position && [t("Applied up to"), h("code", subtask.position)],
        subtask.gtid && ["GTID", h("code", subtask.gtid)],
        subtask.reportAgeMs > 3000 && [t("Report age"), formatDuration(subtask.reportAgeMs / 1000)],
      ),
      subtask.load && loadProgress(subtask),
      h(
        "div.charts",
        chart(t("Lag"), samples, "lagSeconds", formatDuration, span()),
        chart(t("Rows/s"), samples, "rowsPerSecond", formatCompact, span()),
      ),
    );
  }

  function draw() {
    const all = subtasks();
    if (!all.length) return [heading("h1", name), emptyState(t("Task not found."))];
    const { mode, metaSchema } = all[0];
    const migration = migrationOf(name);
    const concernsTask = (f) => f.task === name || (!f.task && all.some((subtask) => subtask.source === f.source));
    const choose = (value) => {
      minutes = value;
      store.refresh();
    };
    return [
      taskHeader(name, taskHref, actions(all)),
      h("div", migration && migrationCard(migration)),
      findingList(store.overview.findings.filter(concernsTask)),
      h(
        "div.heading",
        definitionList([t("Mode"), mode], [t("Meta schema"), metaSchema]),
        list.search(all),
        tabs(
          t("Time range of the graphs"),
          SPANS.map(([value, text]) => [value, text()]),
          minutes,
          choose,
        ),
      ),
      h("div", list.visible(all).map(source)),
      list.rest(all),
      verificationSection(all, runningDiff(all), h("a.button", { href: verificationHref(name) }, t("Details"))),
    ];
  }

  async function loadData(options) {
    const sources = list.visible(subtasks()).map(({ source }) => source);
    ({ series } = await call("GetHistory", { task: name, afterMs: span()[0], points: 300, sources }, options));
  }

  return { section: "", title: () => name, draw, load: loadData };
}
