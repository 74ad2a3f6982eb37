// The end of a migration. `dmctl migrate` stops its master after a finish, so the page keeps all that it needs to show.
import { call, NoResponseError } from "../api.js";
import { h } from "../dom.js";
import { formatDateTime, formatError } from "../format.js";
import { t } from "../i18n.js";
import { hasRole, store } from "../store.js";
import { badge, definitionList, emptyState, heading, renderInlineCode, saveButton } from "./basics.js";
import { inStage, isTargetInCharge, sqlBlock } from "./cutover_status.js";
import { migrationServers, phaseSteps } from "./migration.js";

/** A browser has few connections to a host for all its tabs, so each wait is short. */
const WAIT_MS = 3000;

/** The clean-up, by cutover ID: the `checks` with its SQL, or the `error` that has prevented listing it. */
const cleanups = new Map();
/** The `migration` and the `cutover` whose finish this page has seen, and when it has. */
let finished = null;
let isWatching = false;

/** Finishes a cutover, after collecting its clean-up SQL, which the masters can list only before. */
export async function finishCutover({ id, task }, force, allow) {
  // The advice is no reason to keep a cutover from ending.
  const cleanup = await call("OperateCutover", { op: "CUTOVER_OP_CHECK_FINISH", task, force }).catch((error) => ({ error }));
  cleanups.set(id, cleanup);
  try {
    return await call("OperateCutover", { op: "CUTOVER_OP_FINISH", task, force, options: { allow } });
  } catch (error) {
    // A later finish may have other options, and thus other SQL.
    if (!(error instanceof NoResponseError)) cleanups.delete(id);
    throw error;
  }
}

/** Fetches the clean-up SQL of a finish that another client has requested. The leader has saved it for the task's report. */
export async function loadCleanup(cutover) {
  if (!cutover || !inStage(cutover, "FINISHING", "FINISHED") || cleanups.has(cutover.id) || !hasRole("operator")) return;
  cleanups.set(cutover.id, null);
  try {
    const { cleanup } = (await call("GetReport", { task: cutover.task })).report;
    if (cleanup && !cleanup.omitted) cleanups.set(cutover.id, { checks: cleanup.lines });
  } catch (error) {
    cleanups.set(cutover.id, { error });
  }
  store.draw();
}

async function followUntilFinished(migration) {
  let cutover;
  while (store.overview.migrations.some(({ task }) => task === migration.task) || (cutover && inStage(cutover, "FINISHING"))) {
    const request = { task: migration.task, wait_ms: WAIT_MS, known_events: cutover?.timeline.length };
    ({ cutover } = await call("GetCutover", request));
    loadCleanup(cutover);
    if (cutover && inStage(cutover, "FINISHED")) {
      finished = { migration, cutover, seenAt: performance.now() };
      return store.draw();
    }
    if (!cutover && !mayFinish()) return;
  }
}

/** Returns true if the only master has one migration, whose finish may be the last thing that this master does. */
function mayFinish() {
  const { masters, migrations } = store.overview;
  return masters.length === 1 && migrations.length === 1 && ["PhaseSwitch", "PhaseFinish"].includes(migrations[0].phase);
}

/** Follows the cutover on every view, because a finish in a terminal can end the master between two refreshes. */
export async function watchForFinish() {
  if (finished && store.receivedAt > finished.seenAt && store.overview.migrations.length > 0) finished = null;
  if (isWatching || finished || !mayFinish()) return;

  isWatching = true;
  try {
    await followUntilFinished(store.overview.migrations[0]);
  } catch (error) {
    store.error ??= error;
  }
  isWatching = false;
}

/** Returns true if the master has stopped because its only migration is finished. */
export const hasEnded = () => Boolean(finished && store.error);

function cleanupScript(checks) {
  const comment = (text) => text.replace(/^/gm, "-- ");
  return checks
    .map(({ message, statements }) => [comment(message), ...statements.map((sql) => `${sql};`)].join("\n"))
    .join("\n\n");
}

/** Renders the SQL that remains for the user after the finish of `cutover`. */
export function cleanupCard(cutover) {
  const cleanup = cleanups.get(cutover.id);
  const isFinished = inStage(cutover, "FINISHED");
  if (!isFinished && !(cleanup && inStage(cutover, "FINISHING"))) return null;

  const checks = cleanup?.checks ?? [];
  const item = ({ message, statements }) => h("div.server", h("div", renderInlineCode(message)), sqlBlock(statements));
  return h(
    "section.card.cleanup",
    heading("h2", t("Clean up"), checks.length > 0 && saveButton(`${cutover.task}-cleanup.sql`, cleanupScript(checks))),
    !cleanup && emptyState(t("The SQL for the clean-up was shown where the finish was requested.")),
    cleanup?.error && h("p.outdated", t("The SQL for the clean-up is unknown:"), " ", formatError(cleanup.error.message)),
    cleanup?.checks?.length === 0 && emptyState(t("Nothing is left to clean up.")),
    checks.some(({ statements }) => statements.length > 0) && h("p.keep", t("Save this SQL. Run it only after the finish.")),
    checks.map(item),
  );
}

/** Renders the migration that this page has seen finish, or nothing. */
export function finishedMigration() {
  if (!finished) return null;
  const { migration, cutover } = finished;
  const targetInCharge = isTargetInCharge(cutover);
  return h(
    "div.finished",
    h(
      "section.card.migration",
      heading("h2", t("The cutover of {task} is finished", cutover), badge("ok", t("Finished"))),
      targetInCharge && phaseSteps({ ...migration, phase: "PhaseDone" }),
      h(
        "p.in-charge",
        { role: "status" },
        h("strong", targetInCharge ? t("The target is in charge.") : t("The source is in charge.")),
        " ",
        t("Replication has ended."),
      ),
      migrationServers({ ...migration, targetInCharge }),
      definitionList(
        [t("Ended"), formatDateTime(cutover.timeline.at(-1).at_ms)],
        cutover.pause_ms !== undefined && [t("Writes paused for"), t("{n} s", { n: (cutover.pause_ms / 1000).toFixed(3) })],
      ),
      hasEnded() &&
        h(
          "p.hint",
          renderInlineCode(t("The master has stopped, as `dmctl migrate` does after a finish. This page cannot be reloaded.")),
        ),
    ),
    cleanupCard(cutover),
  );
}
