// The state and the timeline of a switch. The meaning of the stages matches `cutover.rs` in dm-proto.
import { translateAdvice } from "../advice.js";
import { h } from "../dom.js";
import { formatDateTime } from "../format.js";
import { t } from "../i18n.js";
import { badge, copyableCommand, definitionList, errorBox, heading, renderAdvice, taskLink } from "./basics.js";

/** Each stage's tone and name, and what the stage means for the side in charge. */
const STAGES = {
  CUTOVER_PREPARING: ["info", () => t("Preparing"), () => t("Writes have not been stopped yet.")],
  CUTOVER_CLOSING: ["info", () => t("Closing"), () => t("Writes are being stopped.")],
  CUTOVER_DRAINING: ["info", () => t("Draining"), () => t("Writes are stopped.")],
  CUTOVER_SEALING: ["info", () => t("Sealing"), () => t("Writes are stopped.")],
  CUTOVER_OPENING: ["info", () => t("Opening"), () => t("It may not accept writes yet. The switch can no longer be undone.")],
  CUTOVER_REVERSING: ["info", () => t("Reversing"), () => t("It accepts writes.")],
  CUTOVER_SWITCHED: ["ok", () => t("Switched"), () => t("It accepts writes.")],
  CUTOVER_UNDOING: ["warn", () => t("Undoing"), () => t("It may not accept writes yet.")],
  CUTOVER_UNDONE: ["warn", () => t("Undone"), () => t("It accepts writes.")],
  CUTOVER_FINISHING: ["info", () => t("Finishing"), () => ""],
  CUTOVER_FINISHED: ["ok", () => t("Finished"), () => ""],
};

/** Returns true if a cutover or an event has one of the stages, which are given without their prefix. */
export const inStage = ({ stage }, ...names) => names.some((name) => stage === `CUTOVER_${name}`);
export const canUndo = (cutover) => inStage(cutover, "PREPARING", "CLOSING", "DRAINING", "SEALING");
export const isSettled = (cutover) => !cutover || inStage(cutover, "SWITCHED", "UNDONE", "FINISHED");
const hasSwitched = (cutover) => [cutover, ...cutover.timeline].some((item) => inStage(item, "OPENING", "REVERSING", "SWITCHED"));
export const isTargetInCharge = (cutover) => Boolean(cutover) && hasSwitched(cutover) !== cutover.options.back;

/** Returns the placeholders `from` and `to` for texts about a switch. */
export const sides = (back) => (back ? { from: t("target"), to: t("source") } : { from: t("source"), to: t("target") });
export const serverName = (server) => `${server.source ? t("Source {source}", server) : t("Target")} (${server.address})`;
export const sqlBlock = (statements) => statements.length > 0 && h("div.sql", copyableCommand(`${statements.join(";\n")};`));
export const unprovenNotice = (options) =>
  ["STOP_WRITES_HOOK", "STOP_WRITES_MANUAL"].includes(options.stop_writes) &&
  h(
    "p.outdated",
    t("The closing is unproven: no account is locked, so a client could still write to the {from}.", sides(options.back)),
  );

const stageBadge = ({ stage }) => badge(STAGES[stage][0], STAGES[stage][1]());

function processError(title, error) {
  if (!error) return null;
  const lines = [`${title}: [${error.ErrCode}] ${error.Message}`, error.RawCause, translateAdvice(error.Workaround)];
  return errorBox({ message: lines.filter(Boolean).join("\n") });
}

/** Returns the condition for running the SQL that opens `server`, or nothing if the SQL is not needed. */
function openSqlHint(cutover, server) {
  const names = sides(cutover.options.back);
  if (!server.open_sql.length || inStage(cutover, "UNDONE")) return null;
  if (!server.old_side)
    return (
      hasSwitched(cutover) && cutover.pause_ms === undefined && t("Run this SQL only if no worker can open the {to}.", names)
    );
  return hasSwitched(cutover)
    ? t("Writes to the reopened {from} would not reach the {to}.", names)
    : t("Keep this SQL. It reopens the {from} if the cluster is lost before the {to} is opened.", names);
}

function serverDetails(cutover, server) {
  const [position, hint] = [server.position, openSqlHint(cutover, server)];
  if (!position && !hint) return null;
  return h(
    "div.server",
    h("h3", serverName(server)),
    position &&
      definitionList(
        [t("Binlog position"), h("code", `${position.file}:${position.pos}`)],
        position.gtid && ["GTID", h("code", position.gtid)],
      ),
    hint && h("details", h("summary", t("SQL that opens this server")), h("p.hint", hint), sqlBlock(server.open_sql)),
  );
}

function summaryCard(cutover, error) {
  const { options, pause_ms, reverse_tasks } = cutover;
  const isReversed = isTargetInCharge(cutover) && options.reverse && inStage(cutover, "SWITCHED", "UNDONE");
  const hasOpened = inStage(cutover, "OPENING", "UNDOING") && pause_ms !== undefined;
  const inCharge = isTargetInCharge(cutover) ? t("The target is in charge.") : t("The source is in charge.");
  return h(
    "section.card.cutover-summary",
    heading("h2", t("Switch to the {to}", sides(options.back)), stageBadge(cutover)),
    h(
      "p.in-charge",
      { role: "status" },
      h("strong", inCharge),
      " ",
      hasOpened ? t("It accepts writes.") : STAGES[cutover.stage][2](),
    ),
    processError(t("Failed"), cutover.failure),
    processError(t("Retrying"), error),
    hasSwitched(cutover) && unprovenNotice(options),
    definitionList(
      [t("Started"), formatDateTime(cutover.timeline[0].at_ms)],
      pause_ms !== undefined && [t("Writes paused for"), t("{n} s", { n: (pause_ms / 1000).toFixed(3) })],
      isReversed && [t("Reverse replication"), reverse_tasks.map((name) => [taskLink(name), " "])],
    ),
    cutover.servers.map((server) => serverDetails(cutover, server)),
  );
}

function timelineEntry(event) {
  const time = formatDateTime(event.at_ms, { fractionalSecondDigits: 3 });
  return h(`li.${STAGES[event.stage][0]}`, h("time", time), h("div", stageBadge(event), " ", translateAdvice(event.text)));
}

/** Renders a switch, with the `error` that keeps its stage from advancing. */
export const cutoverStatus = (cutover, error) =>
  h(
    "div.editor",
    summaryCard(cutover, error),
    h("section.card", heading("h2", t("Timeline")), h("ol.timeline", cutover.timeline.map(timelineEntry))),
  );

const MARKED_SIDES = {
  MARKED_SOURCE: () => t("The source is in charge."),
  MARKED_TARGET: () => t("The target is in charge."),
  MARKED_UNKNOWN: () => t("It is unknown which side is in charge."),
};

/** Renders the marks on the servers, which replace a record that the masters have restored. */
export const cutoverMarks = ({ in_charge, marks, procedure }) =>
  h(
    "section.card.cutover-summary",
    heading("h2", t("The masters were restored, and may have forgotten a switch")),
    h("p.in-charge", { role: "status" }, h("strong", MARKED_SIDES[in_charge]())),
    h(
      "ul",
      marks.map((mark) => h("li", mark)),
    ),
    h(
      "ol",
      procedure.map((step) => h("li", renderAdvice(step))),
    ),
  );
