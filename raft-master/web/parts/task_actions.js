// Pausing, resuming and deleting a task.
import { call, dmctlCommand } from "../api.js";
import { h } from "../dom.js";
import { t } from "../i18n.js";
import { confirmAction, performAction, radioGroup } from "./dialog.js";

export function pauseOrResumeTask(op, name) {
  return performAction({
    title: op === "Pause" ? t("Pause") : t("Resume"),
    commands: () => [dmctlCommand(`${op.toLowerCase()}-task`, name)],
    run: () => call("OperateTask", { op, name }),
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
    [
      "forget",
      t("Discard the checkpoint"),
      t("A later task with this name starts from scratch. Its load overwrites target rows that have the same key."),
    ],
  ];
  const retainedText = t(
    "The following remain on {target}: all tables and rows that the task has written, and its metadata tables in {metaSchema}, whose names start with {task}_.",
    taskInfo,
  );
  confirmAction({
    title: t("Delete task {task}?", taskInfo),
    danger: true,
    body: () => [
      h("p", t("Replication stops, and the task's configuration is deleted from the cluster.")),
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
