// The dialog that starts a task, and shows what each start option does to the rows on the target.
import { call, callCheck, dmctlCommand } from "../api.js";
import { h } from "../dom.js";
import { formatCount } from "../format.js";
import { t } from "../i18n.js";
import { inBackground, store } from "../store.js";
import { definitionList, errorBox, field } from "./basics.js";
import { confirmAction, radioGroup } from "./dialog.js";
import { checkLine, checkProblems, concernsSwitch, problemList } from "./inspection.js";

const MAX_DATABASES = 20;

const hasLine = (inspection, name) => Boolean(inspection?.lines.some((line) => line.name === name));
const occupiedTables = (inspection) => checkProblems(inspection).filter((line) => line.name === "target_rows");

function describeStartFromScratch(taskInfo) {
  const effect =
    taskInfo.mode === "incremental"
      ? t(
          "Starts from the position in the task file, or else from the end of the binlog. Earlier changes that are not yet applied are lost.",
        )
      : t(
          "Copies all tables again and overwrites target rows that have the same key. Rows that exist only on the target remain.",
        );
  const deleted = t(
    "Deletes the checkpoint, load progress and validation results of task {task} from {metaSchema} on {target}.",
    taskInfo,
  );
  return `${effect} ${deleted}`;
}

function startOptions(taskInfo, hasRun) {
  return [
    hasRun
      ? [
          "position",
          t("Resume from checkpoint"),
          t("Continues where the task stopped, unless its checkpoint was discarded when it was deleted."),
        ]
      : [
          "position",
          t("Start as configured"),
          t("Starts from the position in the task file, or else from the end of the binlog."),
        ],
    taskInfo.mode === "incremental" && [
      "time",
      t("Start from a point in time"),
      t("Ignores the checkpoint. Earlier changes that are not yet applied are lost, and later changes may be applied twice."),
    ],
    hasRun && ["beginning", t("Start from scratch"), describeStartFromScratch(taskInfo)],
  ].filter(Boolean);
}

/** Renders the target tables whose rows a start from scratch can overwrite. */
function overwriteWarning({ pending, value, error }) {
  if (pending) return h("p.hint", t("Checking which target tables have rows…"));
  const occupied = occupiedTables(value);
  if (occupied.length)
    return h("div.overwritten", h("strong", t("Rows in these target tables will be overwritten:")), occupied.map(checkLine));
  if (value?.result && hasLine(value, "target_rows")) return h("p", t("No target table has rows."));
  return [
    h("p.outdated", t("The target tables could not be checked. Any of them may have rows that will be overwritten.")),
    errorBox(error),
  ];
}

function taskScope({ target }, inspection) {
  const { tables = [], tablesLeftOut = 0 } = inspection ?? {};
  const databases = [...new Set(tables.map(({ schema }) => schema))];
  const ellipsis = databases.length > MAX_DATABASES || tablesLeftOut ? ", …" : "";
  return definitionList(
    [t("Target"), target],
    tables.length > 0 && [t("Tables"), formatCount(tables.length + tablesLeftOut)],
    tables.length > 0 && [t("Databases"), databases.slice(0, MAX_DATABASES).join(", ") + ellipsis],
  );
}

async function inspect(request, removeMeta, sourceFiles) {
  const task = request.task ?? (await call("file", { task: request.stored })).file;
  return callCheck("InspectTask", { task, removeMeta, sourceFiles });
}

/**
 * Opens the dialog. `taskInfo` has `task`, `mode`, `target` and `metaSchema`, and `request` holds the file or the name of a
 * stored task. Set `restart` for a paused task, and `inspection` if the pre-check has just run. `newSource` has the `id`
 * and the `file` of a source to create first, and `created()`, which is called when that source exists.
 */
export function confirmStartTask(taskInfo, request, { restart, inspection, newSource, after } = {}) {
  let [from, time, scratchCheck] = ["position", "", null];
  const check = restart || inspection ? { value: inspection } : inBackground(() => inspect(request, false));
  // A deleted task may have left a checkpoint, from which a new task with its name resumes.
  const options = () => startOptions(taskInfo, restart || hasLine(check.value, "checkpoint"));
  const overwrites = () => from === "beginning" && taskInfo.mode !== "incremental";
  const isRisk = (line) => (line.state === "failure" && !concernsSwitch(line)) || line.name === "target_rows";
  const risks = () => checkProblems(check.value).filter(isRisk);
  const oninput = (event) => {
    time = event.target.value.replace("T", " ").padEnd(19, ":00");
    store.draw();
  };
  const choose = (value) => {
    from = value;
    if (overwrites()) scratchCheck ??= inBackground(() => inspect(request, true, newSource && [newSource.file]));
    Object.assign(store.dialog, { danger: from !== "position", confirm: overwrites() ? t("Overwrite and start") : t("Start") });
  };
  const flags = () => ({ position: [], time: ["--start-time", time || "TIME"], beginning: ["--remove-meta"] })[from];
  confirmAction({
    title: t("Start task {task}", taskInfo),
    body: () => [
      taskScope(taskInfo, check.value),
      check.pending ? h("p.hint", t("Checking…")) : options().length > 1 && radioGroup("from", options(), from, choose),
      errorBox(check.error),
      from === "time" &&
        field(t("Time, in the source's time zone"), h("input", { type: "datetime-local", step: 1, required: true, oninput })),
      from === "position" && risks().length > 0 && h("div", problemList(risks())),
      overwrites() && overwriteWarning(scratchCheck),
    ],
    waiting: () => check.pending || (overwrites() && scratchCheck.pending),
    commands: () => [
      ...(newSource ? [dmctlCommand("operate-source", "create", `${newSource.id}.yaml`)] : []),
      ...(restart ? [dmctlCommand("stop-task", taskInfo.task)] : []),
      dmctlCommand("start-task", flags(), `${taskInfo.task}.yaml`),
    ],
    confirm: t("Start"),
    async run() {
      if (newSource) {
        await call("OperateSource", { op: "StartSource", config: [newSource.file] });
        newSource.created();
        // The user can retry a failed start, and the source then exists.
        newSource = null;
      }
      return call("StartTask", { ...request, removeMeta: from === "beginning", startTime: from === "time" ? time : "" });
    },
    after,
  });
}
