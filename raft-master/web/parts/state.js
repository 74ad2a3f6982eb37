// Displays the state of a subtask. The state names match `SubtaskState::label()` in dm-proto.
import { h } from "../dom.js";
import { formatAge, formatCount, formatDateTime, formatDuration } from "../format.js";
import { t } from "../i18n.js";
import { store } from "../store.js";
import { andMore, badge } from "./basics.js";

const STATES = {
  StateUnknown: ["warn", () => t("Unknown")],
  NotStarted: ["idle", () => t("Not started")],
  Starting: ["info", () => t("Starting")],
  Loading: ["info", () => t("Loading")],
  Replicating: ["ok", () => t("Replicating")],
  WaitsAtLock: ["warn", () => t("Waiting for shards")],
  Blocked: ["warn", () => t("Blocked")],
  Retrying: ["warn", () => t("Retrying")],
  Failed: ["bad", () => t("Failed")],
  PausedByUser: ["idle", () => t("Paused")],
  SourceDisabled: ["idle", () => t("Source disabled")],
  NoWorker: ["bad", () => t("No worker")],
  Done: ["ok", () => t("Finished")],
  Switched: ["idle", () => t("Switched")],
};

export function stateBadge(subtask) {
  const [tone, text] = STATES[subtask.state] ?? STATES.StateUnknown;
  const detail = subtask.pausedBy
    ? t("by {who} at {time}", { who: subtask.pausedBy, time: formatDateTime(subtask.sinceMs) })
    : t("for {time}", { time: formatAge(subtask.sinceMs) });
  return h("span.state", badge(tone, text()), h("span.hint", detail));
}

export function formatLag(subtask) {
  if (subtask.lagSeconds !== undefined) return formatDuration(subtask.lagSeconds);
  return subtask.load || ["NotStarted", "Done", "Switched"].includes(subtask.state) ? "–" : t("unknown");
}

export const formatRate = (subtask) =>
  ["StateUnknown", "NoWorker", "NotStarted", "Done", "Switched"].includes(subtask.state)
    ? "–"
    : formatCount(subtask.rowsPerSecond);

/** Returns true if the subtask has been started, is neither paused nor switched, and its source is enabled. */
export const shouldRun = (subtask) => !["NotStarted", "PausedByUser", "SourceDisabled", "Switched"].includes(subtask.state);

const TONES = ["bad", "warn"];
/** Returns the sort rank of a subtask: errors first, then warnings, then the rest. */
const rank = (subtask) => TONES.indexOf(STATES[subtask.state]?.[0]) + 1 || TONES.length + 1;

/** Creates a filtered list: `visible(all)` returns up to `maxItems` subtasks, `search(all)` the filter, `rest(all)` a count. */
export function subtaskList(maxItems) {
  let filter = "";
  const matching = (all) => all.filter(({ task, source, worker }) => `${task} ${source} ${worker}`.includes(filter));
  const oninput = (event) => {
    filter = event.target.value;
    store.draw();
  };
  return {
    visible: (all) =>
      matching(all)
        .sort((a, b) => rank(a) - rank(b))
        .slice(0, maxItems),
    search: (all) =>
      all.length > 10 && h("input", { type: "search", placeholder: t("Filter"), "aria-label": t("Filter"), oninput }),
    rest: (all) => andMore(matching(all).length - maxItems),
  };
}
