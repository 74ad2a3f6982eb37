// The validation of a task: its progress, and rows that differ.
import { call, dmctlCommand } from "../api.js";
import { h } from "../dom.js";
import { formatCount, formatDateTime } from "../format.js";
import { t } from "../i18n.js";
import { hasRole } from "../store.js";
import { badge, button, emptyState, heading, table } from "./basics.js";
import { confirmAction, performAction, radioGroup } from "./dialog.js";

const MAX_ROWS = 50;
const KINDS = {
  "Deleted rows exist": () => t("Deleted on the source, but still on the target"),
  "Expected rows not exist": () => t("Missing on the target"),
  "Column data not matched": () => t("Values differ"),
};

function confirmStartValidation(task) {
  let mode = "full";
  const options = [
    ["full", t("All columns"), t("Compares every row that changes from now on between source and target.")],
    ["fast", t("Keys only"), t("Only checks that each changed row exists on the target.")],
  ];
  confirmAction({
    title: t("Start validation"),
    body: () =>
      radioGroup("mode", options, mode, (value) => {
        mode = value;
      }),
    commands: () => [dmctlCommand("validation", "start", task, "--mode", mode)],
    confirm: t("Start"),
    run: () => call("StartValidation", { taskName: task, mode_value: mode }),
  });
}

const stopValidation = (task) =>
  performAction({
    title: t("Stop validation"),
    commands: () => [dmctlCommand("validation", "stop", task)],
    run: () => call("StopValidation", { taskName: task }),
  });

const errorOperation = (task, row, subcommand, op) => ({
  commands: () => [dmctlCommand("validation", subcommand, task, row.id)],
  run: () => call("OperateValidationError", { op, taskName: task, errId: row.id }),
});

const resolveError = (task, row) =>
  performAction({ title: t("Mark as resolved"), ...errorOperation(task, row, "resolve-error", "ResolveErrOp") });

const confirmIgnore = (task, row) =>
  confirmAction({
    title: t("Ignore this difference?"),
    danger: true,
    body: () => h("p", t("The row stays different on the target, and validation no longer reports this difference.")),
    confirm: t("Ignore"),
    ...errorOperation(task, row, "ignore-error", "IgnoreErrOp"),
  });

/** Renders both versions of a row. They arrive as `[a, b]` and may contain commas, so they are split only if the count fits. */
function rowComparison(row, columns) {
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
  const side = (name, item) => h("th", { scope: "col" }, name, " ", h("code", item));
  const head = h("tr", h("td"), side(t("Source"), row.srcTable), side(t("Target"), row.dstTable));
  return h("table.sides", h("thead", head), h("tbody", names.map(line)));
}

function differingRow(task, subtasks, row) {
  const tables = subtasks.find((subtask) => subtask.source === row.source)?.differingTables ?? [];
  const foundMs = Date.parse(`${row.time.replace(" ", "T")}Z`);
  const columns = tables.find((item) => item.table === row.srcTable)?.columns ?? [];
  return h(
    "div.difference",
    { key: `${row.source} ${row.id}` },
    heading(
      "h3",
      [KINDS[row.errorType]?.() ?? row.errorType, h("span.hint", ` ${row.source} · #${row.id} · ${formatDateTime(foundMs)}`)],
      button(t("Mark as resolved"), () => resolveError(task, row)),
      button(t("Ignore…"), () => confirmIgnore(task, row)),
    ),
    rowComparison(row, columns),
  );
}

/** Renders the validation status of a task and its differing `rows`. */
export function validationSection(task, subtasks, rows) {
  const validated = subtasks.filter((subtask) => subtask.validation);
  const isRunning = (subtask) => subtask.validation.stage === "Running";
  const line = (subtask) => [
    subtask.source,
    subtask.source,
    isRunning(subtask) ? badge("ok", t("Running")) : badge("idle", t("Stopped")),
    h("code", subtask.validation.validatorBinlog),
    ...[subtask.rowsValidated, subtask.rowsPending, subtask.rowsDiffering].map(formatCount),
  ];
  const titles = [
    t("Source"),
    t("State"),
    t("Validated up to"),
    `#${t("Changes processed")}`,
    `#${t("Pending")}`,
    `#${t("Differing")}`,
  ];
  const differing = validated.reduce((sum, subtask) => sum + subtask.rowsDiffering, 0);
  const shown = rows.slice(-MAX_ROWS).reverse();
  return h(
    "section.card.validation",
    heading(
      "h2",
      [t("Compare each change"), " ", h("code.hint", "dmctl validation")],
      validated.some(isRunning)
        ? button(t("Stop validation"), () => stopValidation(task))
        : button(t("Start validation…"), () => confirmStartValidation(task)),
    ),
    validated.length
      ? table(titles, validated.map(line))
      : emptyState(t("Off. This optional check compares each row shortly after it has changed. A switch does not need it.")),
    h(
      "div",
      shown.map((row) => differingRow(task, subtasks, row)),
    ),
    differing > shown.length &&
      h(
        "p.hint",
        hasRole("operator")
          ? t("and {n} more", { n: formatCount(differing - shown.length) })
          : t("Viewing rows requires the operator role."),
      ),
  );
}
