// Starting, pausing and deleting a task.
import { call, dmctl } from "../api.js";
import { h } from "../dom.js";
import { t } from "../i18n.js";
import { store } from "../store.js";
import { field } from "./basics.js";
import { choices, confirm, perform } from "./dialog.js";

export function operate(op, name) {
  return perform({
    title: op === "Pause" ? t("Pause") : t("Resume"),
    commands: () => [dmctl(`${op.toLowerCase()}-task`, name)],
    run: () => call("OperateTask", { op, name }),
  });
}

function fromBeginning({ mode, task, metaSchema, target }) {
  const deleted = t(
    "Deletes what task {task} has stored in {metaSchema} at {target}: its binlog position, load progress and validation results.",
    { task, metaSchema, target },
  );
  const then =
    mode === "incremental"
      ? t("It then starts at the position in its file, or else at the present end of the binlog.")
      : t("All tables are copied again. No table is emptied first: rows that the source has deleted since stay.");
  return `${deleted} ${then}`;
}

/**
 * Asks where a task begins. `about` has its `task`, `mode`, `target` and `metaSchema`.
 * `request` names the file or the stored task; `before` are the commands that dmctl needs first.
 */
export function start(about, request, { before = [], after } = {}) {
  let [from, time] = ["position", ""];
  const oninput = (event) => {
    time = event.target.value.replace("T", " ").padEnd(19, ":00");
    store.draw();
  };
  const goOn = t("A task of this name that has run at this target goes on where it stood. A new one starts as its file says.");
  const options = [
    ["position", t("Where it stands"), goOn],
    about.mode === "incremental" && [
      "time",
      t("At a point in time"),
      t("Follows the binlog from then on, whatever position is stored."),
    ],
    ["beginning", t("From the beginning"), fromBeginning(about)],
  ];
  const flags = () => ({ position: [], time: ["--start-time", time || "TIME"], beginning: ["--remove-meta"] })[from];
  confirm({
    title: t("Start task {task}", about),
    body: () => [
      choices("from", options, from, (value) => {
        from = value;
      }),
      from === "time" && field(t("Time at the source"), h("input", { type: "datetime-local", step: 1, required: true, oninput })),
    ],
    commands: () => [...before, dmctl("start-task", flags(), `${about.task}.yaml`)],
    confirm: t("Start"),
    run: () => call("StartTask", { ...request, removeMeta: from === "beginning", startTime: from === "time" ? time : "" }),
    after,
  });
}

export function remove(about) {
  const { task } = about;
  let position = "keep";
  const options = [
    [
      "keep",
      t("Keep the position"),
      t("A later task of this name goes on where this one stands, as long as the source has the binlog."),
    ],
    ["forget", t("Forget the position"), t("A later task of this name removes the position and starts from the beginning.")],
  ];
  const stays = t(
    "These stay at {target}: all tables and rows that the task has written, and its own tables in {metaSchema}, whose names begin with {task}_.",
    about,
  );
  confirm({
    title: t("Delete task {task}?", about),
    danger: true,
    body: () => [
      h("p", stays),
      choices("position", options, position, (value) => {
        position = value;
      }),
    ],
    commands: () => [
      dmctl("stop-task", task),
      ...(position === "forget" ? [`${dmctl("start-task", "--remove-meta", `${task}.yaml`)} # ${t("at the next start")}`] : []),
    ],
    confirm: t("Delete"),
    run: () => call("OperateTask", { op: "Stop", name: task }, { headers: { "raftdm-forget-meta": position === "forget" } }),
    after() {
      location.hash = "#/";
    },
  });
}
