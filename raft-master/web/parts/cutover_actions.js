// The dialogs that start, undo and finish a cutover.
import { call, dmctlCommand } from "../api.js";
import { h } from "../dom.js";
import { t } from "../i18n.js";
import { inStage, isTargetInCharge, serverName, sides, sqlBlock, unprovenNotice } from "./cutover_status.js";
import { confirmAction, performAction, radioGroup } from "./dialog.js";
import { finishCutover } from "./finish.js";
import { checkMessage } from "./long_lists.js";

export const DEFAULT_TIMEOUT_MS = 30_000;

/** Returns true if a check does not bear on the decision. Settings that have passed have no known effect. */
export const isRoutineCheck = ({ name, state, is_consequence }) =>
  state === "CUTOVER_CHECK_PASSED" && (!is_consequence || name === "settings");

function switchFlags({ back, reverse, admins, allow, stop_writes, timeout_ms }) {
  const method = stop_writes.replace("STOP_WRITES_", "").toLowerCase();
  const flags = [
    back ? "--back" : reverse && "--reverse",
    admins.flatMap((admin) => ["--admin", admin]),
    allow.flatMap((name) => ["--allow", name]),
    method !== "accounts" && ["--stop-writes", method],
    timeout_ms !== DEFAULT_TIMEOUT_MS && ["--timeout", `${timeout_ms / 1000}s`],
  ];
  return flags.filter(Boolean).flat();
}

/** Renders the accounts that a switch changes on `server`, and the SQL that reopens an old side. */
export function plannedChanges(server, back) {
  const hasSql = server.old_side && server.open_sql.length > 0;
  if (!hasSql && !server.accounts.length) return null;
  const title = server.old_side ? t("Accounts to lock:") : t("Accounts to unlock:");
  return h(
    "div.server",
    h("h3", serverName(server)),
    server.accounts.length > 0 &&
      h(
        "p.accounts",
        title,
        server.accounts.map((account) => h("code", account)),
      ),
    hasSql &&
      h("p.hint", t("Keep this SQL. It reopens the {from} if the cluster is lost before the {to} is opened.", sides(back))),
    hasSql && sqlBlock(server.open_sql),
  );
}

/** Offers to start exactly the switch that was checked. */
export function confirmSwitch(task, { options, checks, servers, plan_digest }) {
  const values = { task, seconds: options.timeout_ms / 1000, ...sides(options.back) };
  confirmAction({
    title: t("Switch {task} to the {to}?", values),
    danger: true,
    body: () => [
      h(
        "p",
        t(
          "The switch stops writes on the {from} and opens the {to}. It is undone if the {to} is not ready within {seconds} s.",
          values,
        ),
      ),
      options.stop_writes === "STOP_WRITES_MANUAL" && h("strong", t("Stop the application before you switch.")),
      unprovenNotice(options),
      options.stop_writes === "STOP_WRITES_ACCOUNTS" &&
        h("p", t("Locked accounts lose their connections, and cannot read either.")),
      options.reverse
        ? h("p", t("Afterwards, the {to} is replicated to the {from}.", values))
        : h("p.outdated", t("Without reverse replication, there is no way back after the switch.")),
      servers.filter((server) => server.old_side).map((server) => plannedChanges(server, options.back)),
      checks.filter((check) => check.is_consequence && !isRoutineCheck(check)).map((check) => h("div.hint", checkMessage(check))),
    ],
    commands: () => [dmctlCommand("cutover", task, switchFlags(options))],
    confirm: t("Switch"),
    run: () => call("OperateCutover", { op: "CUTOVER_OP_START", task, options, plan_digest }),
    done: t("Requested. The timeline shows the result."),
    after: () => scrollTo(0, 0),
  });
}

/** Undoes a switch without confirmation, because the application may be waiting to write. */
export function undoSwitch({ task }) {
  return performAction({
    title: t("Undo"),
    commands: () => [dmctlCommand("cutover", task, "--undo")],
    run: () => call("OperateCutover", { op: "CUTOVER_OP_UNDO", task }),
    done: t("Requested. The timeline shows the result."),
  });
}

export function confirmFinish(cutover) {
  const { task } = cutover;
  const names = sides(!isTargetInCharge(cutover));
  const canCleanUp = inStage(cutover, "REVERSING", "SWITCHED", "UNDONE");
  let force = !canCleanUp;
  const allow = cutover.foreign_writes.length > 0 ? ["foreign-writes"] : [];
  const flags = () => (force ? ["--force"] : allow.flatMap((name) => ["--allow", name]));
  const options = [
    canCleanUp && [
      false,
      t("Clean up"),
      t("Removes the tasks and their meta tables. The {from} gets its triggers back, and stays closed.", names),
    ],
    [
      true,
      t("Force"),
      t("Changes no database: locked accounts stay locked, removed triggers are not restored, and the meta tables remain."),
    ],
  ];
  confirmAction({
    title: t("Finish the cutover of {task}?", cutover),
    danger: true,
    body: () => [
      h("p", t("The {to} stays in charge. Replication ends, so you can no longer switch to the {from}.", names)),
      allow.length > 0 &&
        h("p.outdated", t("The {from} has writes that the {to} lacks. Finishing discards their report.", names)),
      radioGroup("force", options, force, (value) => {
        force = value;
      }),
    ],
    commands: () => [dmctlCommand("cutover", task, "--finish", flags())],
    confirm: t("Finish"),
    run: () => finishCutover(cutover, force, allow),
    done: t("Requested."),
  });
}
