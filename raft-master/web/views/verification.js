// Whether the target equals the source: the state of the tables, and the two comparisons that a user can start.
import { translateAdvice } from "../advice.js";
import { call, callUnchecked } from "../api.js";
import { h } from "../dom.js";
import { formatCount, formatDateTime } from "../format.js";
import { t } from "../i18n.js";
import { badge, button, definitionList, emptyState, errorBox, heading, progressBar, verificationHref } from "../parts/basics.js";
import { confirmRepair, confirmStartDiff, confirmStopDiff } from "../parts/diff_actions.js";
import { diffObjects } from "../parts/diff_objects.js";
import { differingRows, diffTableBrowser, fractionRead, sortTables, sumOf } from "../parts/diff_tables.js";
import { replicates, taskHeader } from "../parts/task_header.js";
import { validationSection } from "../parts/validation.js";
import { verificationSection } from "../parts/verification.js";
import { hasRole, store } from "../store.js";

/** The workers must send every table, so the tables of a large diff are refreshed less often. */
const REFRESH_MS_PER_TABLE = 1;
const MAX_NAMES = 5;

const isRunning = (diff) => diff.stage === "DIFF_RUNNING";
const listNames = (names) => names.slice(0, MAX_NAMES).join(", ") + (names.length > MAX_NAMES ? ", …" : "");

/** Renders the outcome of `diff`. The master decides whether a finished diff is equal, and sends that with `result`. */
function outcomeBadges(diff, result) {
  if (isRunning(diff)) return badge("info", diff.mode === "DIFF_REPAIR" ? t("Repairing") : t("Comparing"));
  if (diff.stage === "DIFF_STOPPED") return badge("warn", t("Stopped"));
  if (diff.stage === "DIFF_FAILED") return badge("bad", t("Failed"));
  if (!result) return badge("idle", t("Finished"));
  const { has_differences: differs, is_complete: isComplete } = result.verdict;
  return [
    differs ? badge("bad", t("Different")) : isComplete && badge("ok", t("Equal")),
    !isComplete && badge("warn", t("Incomplete")),
  ];
}

function sourceProblem(progress) {
  const { source, error, waiting } = progress;
  if (!error) return isRunning(progress) && waiting && h("p.outdated", t("Source {source} is waiting: {waiting}", progress));
  const lines = [
    `${source}: [${error.ErrCode}] ${error.Message}`,
    error.RawCause,
    isRunning(progress) ? t("Retrying") : translateAdvice(error.Workaround),
  ];
  return errorBox({ message: lines.filter(Boolean).join("\n") });
}

function summary(diff, result, selectedSources) {
  const total = (name) => formatCount(sumOf(diff.sources, name));
  const finishedAt = Math.max(...diff.sources.map((progress) => progress.finished_at_ms));
  const selection = [selectedSources, diff.selected_tables].map(listNames).filter(Boolean).join(": ");
  return h(
    "div.diff-summary",
    heading("h3", isRunning(diff) ? t("Progress") : t("Last result"), outcomeBadges(diff, result)),
    isRunning(diff) && progressBar(t("Progress"), fractionRead(diff.sources)),
    definitionList(
      [t("Started"), formatDateTime(diff.started_at_ms)],
      !isRunning(diff) && finishedAt > 0 && [t("Ended"), formatDateTime(finishedAt)],
      result && [t("Tables"), formatCount(result.tables.length)],
      sumOf(diff.sources, "objects") > 0 && [t("Other objects"), total("objects")],
      [t("Rows"), isRunning(diff) ? `${total("rows")} / ~${total("estimated_rows")}` : total("rows")],
      [t("Missing"), total("missing")],
      [t("Extra"), total("extra")],
      [t("Different"), total("different")],
      diff.mode === "DIFF_REPAIR" && [t("Repaired"), total("repaired")],
    ),
    diff.sources.map(sourceProblem).filter(Boolean).slice(0, MAX_NAMES),
    result?.verdict.unmatched.length > 0 &&
      h("p.outdated", t("The task migrates no table that matches {names}.", { names: listNames(result.verdict.unmatched) })),
    selection && h("p.hint", t("This diff covers only {selection}", { selection })),
  );
}

export function verificationView(task) {
  /** `diff` has the latest totals, and `details` is the latest response with tables. */
  let [diff, details, error, isFetching, nextFetchAt] = [null, null, null, false, 0];
  let differingChanges = [];
  const renderTables = diffTableBrowser();
  const subtasks = () => store.overview.subtasks.filter((subtask) => subtask.task === task);
  const hasCurrentDetails = () => details?.id === diff.id && details.stage === diff.stage;

  function draw() {
    const all = subtasks();
    const header = taskHeader(task, verificationHref);
    if (!all.length || !diff) return [header, emptyState(all.length ? t("Loading…") : t("Task not found."))];
    const result = diff.stage === "DIFF_FINISHED" && hasCurrentDetails() ? details : null;
    const sources = diff.sources.length < all.length ? diff.sources.map(({ source }) => source) : [];
    const canRepair = result?.tables.some(differingRows);
    return [
      header,
      verificationSection(all),
      h(
        "section.card.comparison",
        heading(
          "h2",
          [t("Compare all rows"), " ", h("code.hint", "dmctl diff")],
          canRepair && button(t("Repair…"), () => confirmRepair(task, sources, result), { style: "primary" }),
          isRunning(diff)
            ? button(t("Stop diff…"), () => confirmStopDiff(task))
            : button(t("Compare…"), () => confirmStartDiff(task), { style: canRepair ? "" : "primary" }),
        ),
        diff.stage === "DIFF_NONE"
          ? emptyState(t("No diff has been started. A diff compares every row while the task runs."))
          : summary(diff, result, sources),
      ),
      errorBox(error),
      diffObjects(diff.sources),
      h("div", details?.id === diff.id && details.tables.length > 0 && renderTables(details.tables)),
      replicates(all[0].mode) && validationSection(task, all, differingChanges),
    ];
  }

  async function loadDetails() {
    isFetching = true;
    try {
      const response = await call("GetDiff", { task, tables: true, samples: hasRole("operator") });
      details = { ...response, tables: sortTables(response.tables) };
      nextFetchAt = performance.now() + response.tables.length * REFRESH_MS_PER_TABLE;
      error = null;
    } catch (failure) {
      error = failure;
    }
    isFetching = false;
    store.draw();
  }

  async function loadDifferingChanges(options) {
    const differs = hasRole("operator") && subtasks().some((subtask) => subtask.rowsDiffering);
    // Even if one source has no worker and the call fails, the response has the rows of the other sources.
    const response = differs && (await callUnchecked("GetValidationError", { taskName: task, errState: "NewErr" }, options));
    differingChanges = response ? response.error : [];
  }

  async function load(options) {
    if (!subtasks().length) return;
    diff = await call("GetDiff", { task }, options);
    await loadDifferingChanges(options);
    const isDue = !hasCurrentDetails() || (isRunning(diff) && performance.now() >= nextFetchAt);
    // This is not awaited, because a slow worker must not make the entire page stale.
    if (isDue && !isFetching) loadDetails();
  }

  return { section: "", title: () => `${task} · ${t("Verification")}`, draw, load };
}
