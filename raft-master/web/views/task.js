// One task: each of its sources with graphs, its verification and its validation.

import { call, callUnchecked } from "../api.js";
import { h } from "../dom.js";
import { formatCompact, formatDuration } from "../format.js";
import { t } from "../i18n.js";
import { button, cutoverHref, definitionList, diffHref, emptyState, heading, tabs, taskHref } from "../parts/basics.js";
import { chart } from "../parts/chart.js";
import { findingList } from "../parts/findings.js";
import { chooseReload, loadProgress } from "../parts/load.js";
import { formatLag, formatRate, shouldRun, stateBadge, subtaskList } from "../parts/state.js";
import { confirmDeleteTask, pauseOrResumeTask } from "../parts/task_actions.js";
import { confirmStartTask } from "../parts/task_start.js";
import { validationSection } from "../parts/validation.js";
import { runningDiff, verificationSection } from "../parts/verification.js";
import { hasRole, store } from "../store.js";

const SPANS = [
  [5, () => t("{n} min", { n: 5 })],
  [60, () => t("{n} h", { n: 1 })],
  [360, () => t("{n} h", { n: 6 })],
  [1440, () => t("{n} h", { n: 24 })],
];

const replicates = (mode) => ["all", "incremental", "load&sync"].includes(mode);

export function taskView(name) {
  let [minutes, series, differing] = [5, [], []];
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
      h("a.button", { href: diffHref(name) }, t("Diff")),
      replicates(all[0].mode) && h("a.button", { href: cutoverHref(name) }, t("Cutover")),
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
        [t("Worker"), subtask.worker || "–"],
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
    const { mode, target, metaSchema } = all[0];
    const concernsTask = (f) => f.task === name || (!f.task && all.some((subtask) => subtask.source === f.source));
    const choose = (value) => {
      minutes = value;
      store.refresh();
    };
    return [
      heading("h1", name, actions(all)),
      h(
        "div.heading",
        definitionList([t("Mode"), mode], [t("Target"), target], [t("Meta schema"), metaSchema]),
        list.search(all),
        tabs(
          t("Time range of the graphs"),
          SPANS.map(([value, text]) => [value, text()]),
          minutes,
          choose,
        ),
      ),
      findingList(store.overview.findings.filter(concernsTask)),
      h("div", list.visible(all).map(source)),
      list.rest(all),
      verificationSection(all, runningDiff(all), h("a.button", { href: diffHref(name) }, t("Diff"))),
      replicates(mode) && validationSection(name, all, differing),
    ];
  }

  async function loadData(options) {
    const sources = list.visible(subtasks()).map(({ source }) => source);
    ({ series } = await call("GetHistory", { task: name, afterMs: span()[0], points: 300, sources }, options));
    const differs = hasRole("operator") && subtasks().some((subtask) => subtask.rowsDiffering);
    // Even if one source has no worker and the call fails, the response has the rows of the other sources.
    const response = differs && (await callUnchecked("GetValidationError", { taskName: name, errState: "NewErr" }, options));
    differing = response ? response.error : [];
  }

  return { section: "", title: () => name, draw, load: loadData };
}
