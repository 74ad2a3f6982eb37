// One task: each of its sources with graphs, and its validation.
import { ask, call, dmctl } from "../api.js";
import { h } from "../dom.js";
import { compact, duration } from "../format.js";
import { t } from "../i18n.js";
import { button, empty, facts, heading, tabs, taskHref } from "../parts/basics.js";
import { chart } from "../parts/chart.js";
import { findingList } from "../parts/findings.js";
import { load } from "../parts/load.js";
import { lag, rate, shouldRun, state, subtaskList } from "../parts/state.js";
import { operate, remove, start } from "../parts/task_actions.js";
import { validation } from "../parts/validation.js";
import { may, store } from "../store.js";

const SPANS = [
  [5, () => t("{n} min", { n: 5 })],
  [60, () => t("{n} h", { n: 1 })],
  [360, () => t("{n} h", { n: 6 })],
  [1440, () => t("{n} h", { n: 24 })],
];

export function task(name) {
  let [minutes, series, differing] = [5, [], []];
  const list = subtaskList(20);
  const subtasks = () => store.overview.subtasks.filter((subtask) => subtask.task === name);
  const span = () => [store.overview.nowMs - minutes * 60_000, store.overview.nowMs];

  function actions(all) {
    const some = (...states) => all.some((subtask) => states.includes(subtask.state));
    const before = some("NotStarted") ? [] : [dmctl("stop-task", name)];
    const begin = () => start(all[0], { stored: name }, { before });
    return [
      some("PausedByUser", "Failed") && button(t("Resume"), () => operate("Resume", name), { style: "primary" }),
      all.some(shouldRun) && button(t("Pause"), () => operate("Pause", name)),
      some("NotStarted")
        ? button(t("Start…"), begin, { style: "primary" })
        : all.every((subtask) => subtask.state === "PausedByUser") && button(t("Start again…"), begin),
      h("a.button", { href: `${taskHref(name)}/edit` }, may("operator") ? t("Edit") : t("Show the file")),
      button(t("Delete…"), () => remove(all[0])),
    ];
  }

  function source(subtask) {
    const samples = series.find((one) => one.source === subtask.source);
    return h(
      "section.card",
      { key: subtask.source },
      heading("h2", t("Source {source}", subtask), state(subtask)),
      facts(
        [t("Worker"), subtask.worker || "–"],
        [t("Lag"), lag(subtask)],
        [t("Rows/s"), rate(subtask)],
        subtask.position && [t("Applied up to"), h("code", subtask.position)],
        subtask.gtid && ["GTID", h("code", subtask.gtid)],
        subtask.reportAgeMs > 3000 && [t("Age of the report"), duration(subtask.reportAgeMs / 1000)],
      ),
      subtask.load && load(subtask),
      h(
        "div.charts",
        chart(t("Lag"), samples, "lagSeconds", duration, span()),
        chart(t("Rows/s"), samples, "rowsPerSecond", compact, span()),
      ),
    );
  }

  function draw() {
    const all = subtasks();
    if (!all.length) return [heading("h1", name), empty(t("There is no task of this name."))];
    const { mode, target, metaSchema } = all[0];
    const isOwn = (f) => f.task === name || (!f.task && all.some((subtask) => subtask.source === f.source));
    const choose = (value) => {
      minutes = value;
      store.refresh();
    };
    return [
      heading("h1", name, actions(all)),
      h(
        "div.heading",
        facts([t("Mode"), mode], [t("Target"), target], [t("Meta schema"), metaSchema]),
        list.search(all),
        tabs(
          t("Time span of the graphs"),
          SPANS.map(([value, text]) => [value, text()]),
          minutes,
          choose,
        ),
      ),
      findingList(store.overview.findings.filter(isOwn)),
      h("div", list.of(all).map(source)),
      list.rest(all),
      ["all", "incremental", "load&sync"].includes(mode) && validation(name, all, differing),
    ];
  }

  async function loadData(options) {
    const sources = list.of(subtasks()).map(({ source }) => source);
    ({ series } = await call("GetHistory", { task: name, afterMs: span()[0], points: 300, sources }, options));
    const differs = may("operator") && subtasks().some((subtask) => subtask.rowsDiffering);
    // It has the rows of the other sources also where one has no worker.
    const answer = differs && (await ask("GetValidationError", { taskName: name, errState: "NewErr" }, options));
    differing = answer ? answer.error : [];
  }

  return { section: "", title: () => name, draw, load: loadData };
}
