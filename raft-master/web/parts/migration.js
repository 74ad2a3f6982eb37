// The progress of a migration: its phases, its servers and its databases. The leader determines the phase.
import { h } from "../dom.js";
import { formatCount, formatDuration } from "../format.js";
import { t } from "../i18n.js";
import { store } from "../store.js";
import { badge, cutoverHref, progressBar, tablesHref, taskHref, verificationHref } from "./basics.js";
import { sumOf } from "./diff_tables.js";
import { loadFraction } from "./load.js";
import { nameList } from "./long_lists.js";

/** The phases in their order. */
const PHASES = {
  PhaseUnknown: () => t("Unknown"),
  PhaseCheck: () => t("Check"),
  PhaseCopy: () => t("Copy data"),
  PhaseVerify: () => t("Verify"),
  PhaseSwitch: () => t("Switch"),
  PhaseFinish: () => t("Finish"),
  PhaseDone: () => t("Finished"),
};
const rank = (phase) => Object.keys(PHASES).indexOf(phase);

export const migrationOf = (task) => store.overview.migrations.find((migration) => migration.task === task);
export const phaseName = (migration) => (migration ? PHASES[migration.phase]() : "–");

export function phaseSteps({ phase: current, phases }) {
  const step = (phase, index) => {
    const isDone = rank(phase) < rank(current);
    return h(
      "li",
      { class: isDone && "done", "aria-current": phase === current && "step" },
      h("span.mark", isDone ? "✓" : index + 1),
      PHASES[phase](),
    );
  };
  return h("ol.phases", { "aria-label": t("Phase") }, phases.map(step));
}

function describeCopy(subtasks) {
  const loads = subtasks.map(({ load }) => load).filter(Boolean);
  if (!loads.length) return t("The tables are being copied.");

  const tables = loads.flatMap((load) => load.tables);
  const done = formatCount(tables.filter(({ finished }) => finished).length);
  const seconds = Math.max(...loads.map(({ etaSeconds }) => etaSeconds));
  const isRunning = subtasks.every(({ state }) => ["Loading", "Replicating", "Done"].includes(state));
  return [
    t("Copied tables: {done} of {all}.", { done, all: formatCount(tables.length) }),
    isRunning && seconds > 0 && [" ", t("About {time} left.", { time: formatDuration(seconds) })],
    progressBar(t("Full load"), Math.min(...loads.map(loadFraction))),
  ];
}

function describeVerification(subtasks) {
  const known = subtasks.map(({ verification }) => verification).filter(Boolean);
  if (known.length < subtasks.length) return t("The tables have not been verified yet.");

  const all = ["verified", "neverVerified", "outdated", "different"].reduce((sum, name) => sum + sumOf(known, name), 0);
  const different = sumOf(known, "different");
  const incomplete = sumOf(known, "notCompared");
  return [
    t("Verified tables: {done} of {all}.", { done: formatCount(sumOf(known, "verified")), all: formatCount(all) }),
    different > 0 && [" ", t("Tables that differ: {n}.", { n: formatCount(different) })],
    incomplete > 0 && [" ", t("Tables that could not be compared completely: {n}.", { n: formatCount(incomplete) })],
  ];
}

/** Returns what the phase means now, and the view that has its details or its next step. */
function currentStep({ task, phase }, subtasks) {
  const stage = store.overview.cutovers.find((cutover) => cutover.task === task)?.stage ?? "CUTOVER_SWITCHED";
  const cutover = (text, label) => ({ text, href: cutoverHref(task), label });
  switch (phase) {
    case "PhaseCheck":
      return {
        text: t("The task has not been started. Starting it runs the pre-check."),
        href: taskHref(task),
        label: t("Show the task"),
      };
    case "PhaseCopy":
      return { text: describeCopy(subtasks), href: tablesHref(task), label: t("Show the tables") };
    case "PhaseVerify":
      return { text: describeVerification(subtasks), href: verificationHref(task), label: t("Show the verification") };
    case "PhaseSwitch":
      return ["CUTOVER_SWITCHED", "CUTOVER_UNDONE"].includes(stage)
        ? cutover(t("All tables are verified. The checklist shows whether the application can switch."), t("Open the checklist"))
        : cutover(t("A switch is running."), t("Show the switch"));
    case "PhaseFinish":
      return stage === "CUTOVER_FINISHING"
        ? cutover(t("The cutover is finishing."), t("Show the switch"))
        : cutover(t("The target is in charge. Finish the cutover when you no longer need the source."), t("Show the switch"));
    case "PhaseDone":
      return { text: t("All tables are copied and verified. Later changes on the source are not copied.") };
    default:
      return { text: t("The phase is unknown until every source reports its progress.") };
  }
}

export function migrationServers({ sourceAddresses, targetAddress, databases, routedDatabases, targetInCharge }) {
  const selected = databases.length ? nameList(databases) : t("All databases that the rules allow");
  const server = (title, addresses, content, isInCharge) =>
    h(
      "div.side",
      h("p.hint", title, " ", isInCharge && badge("ok", t("In charge"))),
      h("div.address", nameList(addresses)),
      h("div", content),
    );
  const routed = routedDatabases.length ? [h("span.hint", t("Routes lead to"), " "), nameList(routedDatabases)] : selected;
  return h(
    "div.servers",
    server(t("Source"), sourceAddresses, selected, false),
    h("span.arrow", { "aria-hidden": "true" }, "→"),
    server(t("Target"), [targetAddress], routed, targetInCharge),
  );
}

/** Renders a migration below an optional `title`. */
export function migrationCard(migration, title) {
  const subtasks = store.overview.subtasks.filter(({ task }) => task === migration.task);
  const { text, href, label } = currentStep(migration, subtasks);
  return h(
    "section.card.migration",
    { key: migration.task },
    title && h("h2", title),
    phaseSteps(migration),
    h("div.step", h("p", text), href && href !== location.hash && h("a.button", { href }, label)),
    migrationServers(migration),
  );
}
