// The findings of `dmctl doctor`. Its checks query every database, so they run rarely.
import { call } from "../api.js";
import { h } from "../dom.js";
import { formatDateTime } from "../format.js";
import { language, t } from "../i18n.js";
import { hasRole, inBackground, nowMs, store } from "../store.js";
import { andMore, button, copyableCommand, copyableStatements, emptyState, errorBox, heading, renderAdvice } from "./basics.js";
import { capitalise, isLiveFinding, severityBadge } from "./findings.js";
import { shortenLists } from "./long_lists.js";

const INTERVAL_MS = 15 * 60_000;
/** The interval after a failed run, and after sources, tasks or members have changed. */
const SHORT_INTERVAL_MS = 60_000;
const MAX_FINDINGS = 30;

/** Titles for other languages, in which the English summary becomes a detail. */
const TITLES = {
  "not-examined": () => t("Some checks did not complete"),
  "no-spare-master": () => t("The cluster cannot lose a master"),
  "even-masters": () => t("The number of masters is even"),
  "no-spare-worker": () => t("No worker is available for a failover"),
  unbalanced: () => t("The sources are distributed unevenly"),
  "no-tls": () => t("Connections are not encrypted"),
  "no-secret-key": () => t("Passwords are stored unencrypted"),
  "mixed-versions": () => t("Members run different versions"),
  "certificate-expires": () => t("A certificate expires soon or has expired"),
  "grants-differ": () => t("The masters grant different roles"),
  "grants-file": () => t("Roles cannot be reloaded"),
  "revocations-differ": () => t("Members reject different keys"),
  "certificate-files": () => t("Certificate files cannot be loaded"),
  clock: () => t("Clocks differ"),
  "binlog-expiry": () => t("The binlog retention is short"),
  "binlog-retention": () => t("A binlog that a task needs may be purged soon"),
  "binlog-purged": () => t("A binlog that a task needs has been purged"),
  "database-without-tls": () => t("A database is accessed without TLS"),
  "gtid-off": () => t("A source is replicated without GTIDs"),
  "sync-binlog": () => t("A source may lose the end of its binlog in a power failure"),
  "source-durability": () => t("A source may lose commits in a crash"),
  "target-durability": () => t("A target may lose commits in a crash"),
  "table-keys": () => t("Some tables have no key"),
  "source-connection": (f) => t("Source {source} cannot be queried", f),
  "target-connection": () => t("A target is unreachable"),
};

let [run, checkedShape] = [null, ""];

function clusterShape() {
  const { sources, subtasks, workers, masters } = store.overview;
  return JSON.stringify([
    sources.map(({ source, health }) => [source, health === "Unhealthy"]),
    subtasks.map(({ task, state }) => [task, ["Failed", "Retrying"].includes(state)]),
    [...workers, ...masters].map(({ online }) => online),
  ]);
}

function startDoctor() {
  if (run?.pending) return;
  [run, checkedShape] = [inBackground(() => call("Diagnose"), run), clusterShape()];
  store.draw();
}

export function runDoctorIfDue() {
  if (document.hidden || !hasRole("operator") || !store.overview.sources.length) return;
  const interval = run?.error || checkedShape !== clusterShape() ? SHORT_INTERVAL_MS : INTERVAL_MS;
  if (!run || nowMs() - run.startedMs > interval) startDoctor();
}

/** A single master on a loopback address, such as that of `dmctl migrate`, is not meant to be highly available. */
function isRelevant({ kind }) {
  const { masters } = store.overview;
  const isLocal = masters.length === 1 && masters[0].address.startsWith("127.");
  return !isLocal || !["no-spare-master", "no-spare-worker"].includes(kind);
}

/** Returns the findings of the last run, except for those of which the overview has a current version. */
export const doctorFindings = () =>
  (run?.value?.findings ?? []).filter((finding) => !isLiveFinding(finding) && isRelevant(finding));

function doctorFinding({ kind, summary, severity, cause, advice, remedies, source }) {
  const title = language() !== "en" && TITLES[kind]?.({ source });
  return h(
    "details",
    { key: `${summary} ${cause}`, open: severity !== "Notice" },
    h("summary", severityBadge(severity), " ", title || capitalise(summary)),
    title && h("p.hint", capitalise(summary)),
    cause && h("div.cause", shortenLists(cause)),
    advice && h("p", renderAdvice(advice)),
    copyableStatements(advice),
    remedies.map(({ command }) => copyableCommand(command)),
  );
}

export function doctorSection() {
  const title = [t("Health check"), " ", h("code.hint", "dmctl doctor")];
  if (!hasRole("operator"))
    return h("section.card.doctor", heading("h2", title), emptyState(t("The health check requires the operator role.")));
  const { pending = false, value, error } = run ?? {};
  const findings = doctorFindings().sort((a, b) => (a.severity === "Notice") - (b.severity === "Notice"));
  return h(
    "section.card.doctor",
    heading(
      "h2",
      title,
      value && h("span.hint", t("Checked at {time}", { time: formatDateTime(value.nowMs) })),
      button(pending ? t("Checking…") : t("Check again"), startDoctor, { "aria-disabled": String(pending) }),
    ),
    errorBox(error),
    value && !findings.length && emptyState(t("The health check found no further problems.")),
    h("div", findings.slice(0, MAX_FINDINGS).map(doctorFinding)),
    andMore(findings.length - MAX_FINDINGS),
  );
}
