// The state of a subtask in words.
import { h } from "../dom.js";
import { count, duration, moment, since } from "../format.js";
import { t } from "../i18n.js";
import { store } from "../store.js";
import { andMore, badge } from "./basics.js";

const STATES = {
  StateUnknown: ["warn", () => t("No report")],
  NotStarted: ["idle", () => t("Not started")],
  Starting: ["info", () => t("Starting")],
  Loading: ["info", () => t("Loading")],
  Replicating: ["ok", () => t("Replicating")],
  WaitsAtLock: ["warn", () => t("Waits at a shard lock")],
  Retrying: ["warn", () => t("Retrying")],
  Failed: ["bad", () => t("Stopped by an error")],
  PausedByUser: ["idle", () => t("Paused")],
  SourceDisabled: ["idle", () => t("Source disabled")],
  NoWorker: ["bad", () => t("No worker")],
  Done: ["ok", () => t("Finished")],
};

export function state(subtask) {
  const [tone, text] = STATES[subtask.state] ?? STATES.StateUnknown;
  const detail = subtask.pausedBy
    ? t("by {who} at {time}", { who: subtask.pausedBy, time: moment(subtask.sinceMs) })
    : t("for {time}", { time: since(subtask.sinceMs) });
  return h("span.state", badge(tone, text()), h("span.hint", detail));
}

export function lag(subtask) {
  if (subtask.lagSeconds !== undefined) return duration(subtask.lagSeconds);
  return subtask.load || ["NotStarted", "Done"].includes(subtask.state) ? "–" : t("not known");
}

export const rate = (subtask) =>
  ["StateUnknown", "NoWorker", "NotStarted", "Done"].includes(subtask.state) ? "–" : count(subtask.rowsPerSecond);

/** Whether a person wants it to run. */
export const shouldRun = (subtask) => !["NotStarted", "PausedByUser", "SourceDisabled"].includes(subtask.state);

const TONES = ["bad", "warn"];
/** Troubles first; the others keep their order. */
const rank = (subtask) => TONES.indexOf(STATES[subtask.state]?.[0]) + 1 || TONES.length + 1;

/** A list of subtasks that may be long: `of(all)` gives at most `most` of them, `search(all)` a filter, `rest(all)` a count of the others. */
export function subtaskList(most) {
  let filter = "";
  const matching = (all) => all.filter(({ task, source, worker }) => `${task} ${source} ${worker}`.includes(filter));
  const oninput = (event) => {
    filter = event.target.value;
    store.draw();
  };
  return {
    of: (all) =>
      matching(all)
        .sort((a, b) => rank(a) - rank(b))
        .slice(0, most),
    search: (all) =>
      all.length > 10 && h("input", { type: "search", placeholder: t("Filter"), "aria-label": t("Filter"), oninput }),
    rest: (all) => andMore(matching(all).length - most),
  };
}
