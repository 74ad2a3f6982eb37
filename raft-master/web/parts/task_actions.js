// Starting, pausing and deleting a task.
import { call, dmctlCommand } from "../api.js";
import { h } from "../dom.js";
import { t } from "../i18n.js";
import { store } from "../store.js";
import { field } from "./basics.js";
import { confirmAction, performAction, radioGroup } from "./dialog.js";

export function pauseOrResumeTask(op, name) {
  return performAction({
    title: op === "Pause" ? t("Pause") : t("Resume"),
    commands: () => [dmctlCommand(`${op.toLowerCase()}-task`, name)],
    run: () => call("OperateTask", { op, name }),
  });
}

function describeStartFromScratch({ mode, task, metaSchema, target }) {
  const deleted = t(
    "Deletes the checkpoint, load progress and validation results of task {task} from {metaSchema} on {target}.",
    { task, metaSchema, target },
  );
  const then =
    mode === "incremental"
      ? t("The task then starts from the position in its file, or from the current end of the binlog if there is none.")
      : t(
          "All tables are copied again, overwriting rows with the same key. Tables are not emptied first, so rows since deleted on the source remain.",
        );
  return `${deleted} ${then}`;
}

/**
 * Opens the dialog with the start options. `taskInfo` has `task`, `mode`, `target` and `metaSchema`.
 * `request` holds the file or the name of a stored task. `before` lists the dmctl commands that precede `start-task`.
 */
export function confirmStartTask(taskInfo, request, { before = [], after } = {}) {
  let [from, time] = ["position", ""];
  const oninput = (event) => {
    time = event.target.value.replace("T", " ").padEnd(19, ":00");
    store.draw();
  };
  const resumeText = t("Resumes if the target has a checkpoint for this task name. Otherwise, the task starts as configured.");
  const options = [
    ["position", t("Resume from checkpoint"), resumeText],
    taskInfo.mode === "incremental" && [
      "time",
      t("Start from a point in time"),
      t("Ignores the checkpoint and replicates the binlog from the given time."),
    ],
    ["beginning", t("Start from scratch"), describeStartFromScratch(taskInfo)],
  ];
  const flags = () => ({ position: [], time: ["--start-time", time || "TIME"], beginning: ["--remove-meta"] })[from];
  confirmAction({
    title: t("Start task {task}", taskInfo),
    body: () => [
      radioGroup("from", options, from, (value) => {
        from = value;
      }),
      from === "time" && field(t("Time on the source"), h("input", { type: "datetime-local", step: 1, required: true, oninput })),
    ],
    commands: () => [...before, dmctlCommand("start-task", flags(), `${taskInfo.task}.yaml`)],
    confirm: t("Start"),
    run: () => call("StartTask", { ...request, removeMeta: from === "beginning", startTime: from === "time" ? time : "" }),
    after,
  });
}

export function confirmDeleteTask(taskInfo) {
  const { task } = taskInfo;
  let position = "keep";
  const options = [
    [
      "keep",
      t("Keep the checkpoint"),
      t("A later task with this name resumes from the checkpoint, provided that the source still has the binlog."),
    ],
    ["forget", t("Discard the checkpoint"), t("A later task with this name deletes the checkpoint and starts from scratch.")],
  ];
  const retainedText = t(
    "The following remain on {target}: all tables and rows that the task has written, and its metadata tables in {metaSchema}, whose names start with {task}_.",
    taskInfo,
  );
  confirmAction({
    title: t("Delete task {task}?", taskInfo),
    danger: true,
    body: () => [
      h("p", retainedText),
      radioGroup("position", options, position, (value) => {
        position = value;
      }),
    ],
    commands: () => [
      dmctlCommand("stop-task", task),
      ...(position === "forget"
        ? [`${dmctlCommand("start-task", "--remove-meta", `${task}.yaml`)} # ${t("at the next start")}`]
        : []),
    ],
    confirm: t("Delete"),
    run: () => call("OperateTask", { op: "Stop", name: task }, { headers: { "raftdm-forget-meta": position === "forget" } }),
    after() {
      location.hash = "#/";
    },
  });
}
