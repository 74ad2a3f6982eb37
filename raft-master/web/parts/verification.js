// Which of a task's tables a diff has verified, and why others need one.
import { h } from "../dom.js";
import { formatCount, formatDateTime } from "../format.js";
import { t } from "../i18n.js";
import { andMore, badge, definitionList, emptyState, heading, progressBar, table } from "./basics.js";
import { fractionRead, sumOf } from "./diff_tables.js";

const MAX_TABLES = 10;
/** The states in the order in which tables are listed. */
const STATES = {
  different: ["bad", () => t("Different")],
  outdated: ["warn", () => t("Outdated")],
  "never-verified": ["idle", () => t("Never verified")],
  "not-compared": ["idle", () => t("Not compared")],
};
const BACKGROUND_STATES = {
  comparing: () => t("Comparing"),
  resting: () => t("Resting"),
  waiting: () => t("Waiting"),
  off: () => t("Off"),
};
const rank = ({ state }) => Object.keys(STATES).indexOf(state);

function tableRow({ source, table: name, state, reason }) {
  const [tone, text] = STATES[state] ?? STATES.outdated;
  return [
    JSON.stringify([source, name, state]),
    h("code", name),
    source,
    badge(tone, text()),
    reason || h("span.hint.zero", "–"),
  ];
}

/** Describes the background verification of the subtasks, with each distinct state once. */
function describeBackground(known) {
  const describe = ({ state, reason, advice }) =>
    [BACKGROUND_STATES[state]?.() ?? state, reason && `: ${reason}`, advice && `. ${advice}`].join("");
  const states = known.map(({ background }) => background).filter(Boolean);
  return [...new Set(states.map(describe))].join("; ");
}

/** Renders the progress of a running diff, or nothing. */
export function runningDiff(subtasks) {
  const diffs = subtasks.map(({ diff }) => diff).filter(Boolean);
  const isRunning = diffs.some(({ stage }) => stage === "DIFF_RUNNING");
  return isRunning && h("span.trend", badge("info", t("Comparing")), progressBar(t("Diff"), fractionRead(diffs)));
}

/** Renders the number of tables in each state, and the first tables that are not verified. */
export function verificationSection(subtasks, ...actions) {
  const known = subtasks.map(({ verification }) => verification).filter(Boolean);
  const unknown = subtasks.filter(({ verification }) => !verification).map(({ source }) => source);
  const counts = ["verified", "neverVerified", "outdated", "different", "notCompared"].map((name) => sumOf(known, name));
  const [verified, never, outdated, different, notCompared] = counts;
  const allEqualAt = unknown.length > 0 ? 0 : Math.min(...known.map((item) => item.allEqualAtMs));
  const background = describeBackground(known);
  const tables = subtasks.flatMap(({ source, verification }) =>
    verification ? [...verification.tables, ...verification.notComparedTables].map((item) => ({ ...item, source })) : [],
  );
  const shown = tables.sort((a, b) => rank(a) - rank(b)).slice(0, MAX_TABLES);
  return h(
    "section.card.verification",
    heading("h2", t("Verification"), actions),
    h("p.hint.intro", t("A table is verified when a comparison has found all its rows equal on source and target.")),
    known.length > 0 &&
      definitionList(
        [t("Verified"), formatCount(verified)],
        [t("Never verified"), formatCount(never)],
        [t("Outdated"), formatCount(outdated)],
        [t("Different"), formatCount(different)],
        notCompared > 0 && [t("Not compared"), formatCount(notCompared)],
        allEqualAt > 0 && [t("Every row last seen equal"), formatDateTime(allEqualAt)],
        background !== "" && [t("Background verification"), background],
      ),
    shown.length > 0 && table([t("Table"), t("Source"), t("State"), t("Reason")], shown.map(tableRow)),
    andMore(never + outdated + different + notCompared - shown.length),
    unknown.length > 0 &&
      emptyState(
        t("Unknown for {sources}: the load has not finished, or no worker reports it.", { sources: unknown.join(", ") }),
      ),
  );
}
