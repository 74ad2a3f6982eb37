// The validation of a task: its progress, and rows that differ.
import { call, dmctl } from "../api.js";
import { h } from "../dom.js";
import { count } from "../format.js";
import { t } from "../i18n.js";
import { may } from "../store.js";
import { badge, button, empty, heading, table } from "./basics.js";
import { choices, confirm, perform } from "./dialog.js";

const MAX_ROWS = 50;
const KINDS = {
  "Deleted rows exist": () => t("Deleted at the source, still at the target"),
  "Expected rows not exist": () => t("Missing at the target"),
  "Column data not matched": () => t("Values differ"),
};

function start(task) {
  let mode = "full";
  const options = [
    ["full", t("All columns"), t("Each row that changes from now on is read at both ends and compared.")],
    ["fast", t("Keys only"), t("Only checks that each row that changes is there.")],
  ];
  confirm({
    title: t("Start the validation"),
    body: () =>
      choices("mode", options, mode, (value) => {
        mode = value;
      }),
    commands: () => [dmctl("validation", "start", task, "--mode", mode)],
    confirm: t("Start"),
    run: () => call("StartValidation", { taskName: task, mode_value: mode }),
  });
}

const stop = (task) =>
  perform({
    title: t("Stop the validation"),
    commands: () => [dmctl("validation", "stop", task)],
    run: () => call("StopValidation", { taskName: task }),
  });

const judge = (task, row, word, op, title) => () =>
  perform({
    title,
    commands: () => [dmctl("validation", word, task, row.id)],
    run: () => call("OperateValidationError", { op, taskName: task, errId: row.id }),
  });

/** A row comes as `[a, b]`, and a value may hold a comma: it is split only where that gives one value for each column. */
function sideBySide(row, columns) {
  const split = (text) => (text === "[]" ? null : text.slice(1, -1).split(", "));
  let [names, sides] = [columns, [row.srcData, row.dstData].map(split)];
  if (sides.some((values) => values && values.length !== columns.length)) {
    [names, sides] = [[t("Row")], sides.map((values) => values && [values.join(", ")])];
  }
  const differs = (at) => sides[0]?.[at] !== sides[1]?.[at];
  const cell = (values, at) => h("td", values ? h("code", values[at]) : h("span.hint", t("no row")));
  const line = (name, at) =>
    h(
      "tr",
      { class: differs(at) && "differs" },
      h("th", { scope: "row" }, name),
      sides.map((values) => cell(values, at)),
    );
  const side = (name, of) => h("th", { scope: "col" }, name, " ", h("code", of));
  const head = h("tr", h("td"), side(t("Source"), row.srcTable), side(t("Target"), row.dstTable));
  return h("table.sides", h("thead", head), h("tbody", names.map(line)));
}

function difference(task, subtasks, row) {
  const tables = subtasks.find((subtask) => subtask.source === row.source)?.differingTables ?? [];
  const columns = tables.find((of) => of.table === row.srcTable)?.columns ?? [];
  return h(
    "div.difference",
    { key: `${row.source} ${row.id}` },
    heading(
      "h3",
      [KINDS[row.errorType]?.() ?? row.errorType, h("span.hint", ` ${row.source} · #${row.id} · ${row.time}`)],
      button(t("I have mended it"), judge(task, row, "resolve-error", "ResolveErrOp", t("I have mended it"))),
      button(t("Ignore"), judge(task, row, "ignore-error", "IgnoreErrOp", t("Ignore"))),
    ),
    sideBySide(row, columns),
  );
}

/** `rows` are those that differ. */
export function validation(task, subtasks, rows) {
  const validated = subtasks.filter((subtask) => subtask.validation);
  const runs = (subtask) => subtask.validation.stage === "Running";
  const line = (subtask) => [
    subtask.source,
    subtask.source,
    runs(subtask) ? badge("ok", t("Running")) : badge("idle", t("Stopped")),
    h("code", subtask.validation.validatorBinlog),
    ...[subtask.rowsValidated, subtask.rowsPending, subtask.rowsDiffering].map(count),
  ];
  const titles = [
    t("Source"),
    t("State"),
    t("Compared up to"),
    `#${t("Changes seen")}`,
    `#${t("Pending")}`,
    `#${t("Differing")}`,
  ];
  const differing = validated.reduce((sum, subtask) => sum + subtask.rowsDiffering, 0);
  const shown = rows.slice(-MAX_ROWS).reverse();
  return h(
    "section.card.validation",
    heading(
      "h2",
      t("Validation"),
      validated.some(runs)
        ? button(t("Stop the validation"), () => stop(task))
        : button(t("Start the validation…"), () => start(task)),
    ),
    validated.length ? table(titles, validated.map(line)) : empty(t("Rows that change are not compared with the source's.")),
    h(
      "div",
      shown.map((row) => difference(task, subtasks, row)),
    ),
    differing > shown.length &&
      h(
        "p.hint",
        may("operator") ? t("and {n} more", { n: count(differing - shown.length) }) : t("Seeing rows needs the role operator."),
      ),
  );
}
