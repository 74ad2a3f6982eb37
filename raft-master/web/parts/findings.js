// Findings and the controls for their remedies.

import { call, dmctlCommand } from "../api.js";
import { h } from "../dom.js";
import { formatAge, formatDateTime } from "../format.js";
import { language, t } from "../i18n.js";
import { hasRole } from "../store.js";
import {
  andMore,
  badge,
  button,
  copyableCommand,
  copyableStatements,
  cutoverHref,
  renderAdvice,
  taskHref,
  verificationHref,
} from "./basics.js";
import { confirmAction, performAction } from "./dialog.js";
import { confirmOverwrite, confirmReplace, confirmSkip } from "./failed_transaction.js";
import { shortenLists } from "./long_lists.js";

const NO_PROGRESS = 51162;

const MAX_FINDINGS = 20;
/** The errors for tables that differ or that need a diff. */
const DIFF_CODES = [51112, 51113];
const needsDiff = ({ code, kind }) => DIFF_CODES.includes(code) || ["rows-differ", "rows-missed"].includes(kind);
const linksToCutover = ({ kind, task }) =>
  ["cutover", "cutover-stalled", "foreign-write"].includes(kind) && location.hash !== cutoverHref(task);
const SEVERITIES = {
  Critical: ["bad", () => t("Critical")],
  Warning: ["warn", () => t("Warning")],
  Notice: ["idle", () => t("Notice")],
};

/** Generic summaries for other languages. English uses the leader's own summary, which has more detail. */
const SUMMARIES = {
  "task-error": (f) => t("Task {task} on source {source} has failed", f),
  "task-retrying": (f) => t("Task {task} on source {source} is retrying after an error", f),
  "no-report": (f) => t("Worker {member} has stopped reporting on task {task}", f),
  paused: (f) => t("Task {task} on source {source} is paused", f),
  lag: (f) => t("Task {task} on source {source} is more than a minute behind", f),
  "target-lock": (f) => t("Task {task} on source {source} is blocked by a lock on the target", f),
  "source-unhealthy": (f) => t("Source {source} cannot be queried", f),
  "rows-differ": (f) => t("Task {task} on source {source}: rows differ between source and target", f),
  "rows-missed": (f) => t("Task {task} on source {source}: row changes matched no row on the target", f),
  "task-finding": (f) =>
    f.code === NO_PROGRESS
      ? t("Task {task} on source {source} makes no progress", f)
      : t("Task {task} on source {source}: a check found a risk to the data", f),
  "validation-error": (f) => t("Validation of task {task} on source {source} is stalled", f),
  "no-worker": (f) => t("Source {source} has no worker", f),
  "relay-error": (f) => t("The relay log of source {source} is not being written", f),
  "shard-lock": (f) => t("Task {task} on source {source} is waiting for other shards", f),
  cutover: (f) => t("Task {task} has a cutover that is not finished", f),
  "cutover-stalled": (f) => t("The cutover of task {task} is stalled", f),
  "foreign-write": (f) => t("The idle side of task {task} may have writes that did not come from replication", f),
  "worker-offline": (f) => t("Worker {member} is offline", f),
  "standby-access": (f) => t("Worker {member} cannot use a source or a target", f),
  "disk-low": (f) => t("The disk of {member} is nearly full", f),
  "master-offline": (f) => t("Master {member} is offline", f),
  "worker-rejected": (f) => t("Worker {member} is running, but the leader rejects it", f),
  "master-rejected": (f) => t("Master {member} is running, but the leader rejects it", f),
  "masters-separated": (f) => t("Another master cannot reach master {member}", f),
  "master-behind": (f) => t("Master {member} is behind the leader", f),
  "master-evicted": (f) => t("Master {member} is evicted from leadership", f),
  "secret-key-differs": (f) => t("Master {member} does not have the leader's secret key", f),
  "leader-unreachable": (f) => t("Master {member} cannot forward requests to the leader", f),
  "worker-storage": (f) => t("Worker {member} cannot write its data directory", f),
  "state-mismatch": () => t("The masters have different states"),
  "restore-hold": (f) => t("Task {task} on source {source} is held after a restore", f),
  "restore-paused": (f) => t("Task {task} on source {source} was paused after a restore", f),
  "cutover-unconfirmed": (f) => t("The servers have not confirmed the restored cutover of task {task}", f),
  "history-lost": () => t("The masters have lost acknowledged changes"),
};

/** Returns true if the overview reports findings of this kind, and false if only `dmctl doctor` does. */
export const isLiveFinding = ({ kind }) => Object.hasOwn(SUMMARIES, kind);

export const capitalise = (text) => text.replace(/^./, (first) => first.toUpperCase());

export const severityBadge = (severity) => badge(SEVERITIES[severity][0], SEVERITIES[severity][1]());

const translatedSummary = (finding) => (language() !== "en" && SUMMARIES[finding.kind]?.(finding)) || capitalise(finding.summary);

export function confirmRemoveMember(type, name) {
  confirmAction({
    title: t("Remove {name} from the cluster?", { name }),
    danger: true,
    body: () =>
      h(
        "p",
        type === "worker"
          ? t("The worker is unregistered. It rejoins the cluster if it is started again.")
          : t("The master loses its vote. It can rejoin only as a new master with an empty data directory."),
      ),
    commands: () => [dmctlCommand("offline-member", `--${type}`, "--name", name)],
    confirm: t("Remove"),
    run: () => call("OfflineMember", { type, name }),
  });
}

const remedyHandler = (title, remedy, name, request) => () =>
  performAction({ title, commands: () => [remedy.command], run: () => call(name, request) });

function remedyControl(finding, remedy) {
  const { task, source, member } = finding;
  const link = (href, text) => h("a.button", { href }, text);
  switch (remedy.action) {
    case "resume": {
      const request = { op: "Resume", name: task, sources: [source] };
      return button(t("Resume"), remedyHandler(t("Resume"), remedy, "OperateTask", request));
    }
    case "stop":
      return link(taskHref(task), t("Task {task}", finding));
    case "cutover":
      return link(cutoverHref(task), t("Cutover"));
    case "resume-relay": {
      const request = { op: "ResumeRelay", sources: [source] };
      return button(t("Resume"), remedyHandler(t("Resume"), remedy, "OperateWorkerRelayTask", request));
    }
    case "skip":
      return button(t("Skip…"), () => confirmSkip(finding));
    case "overwrite":
      return button(t("Overwrite…"), () => confirmOverwrite(finding));
    case "replace":
      return button(t("Replace…"), () => confirmReplace(finding));
    case "lock-skip":
      return link("#/locks", t("Skip…"));
    case "lock-exec":
      return link("#/locks", t("Execute…"));
    case "show-rows":
      return location.hash === verificationHref(task)
        ? button(t("Show rows"), () => document.querySelector(".validation").scrollIntoView())
        : hasRole("operator") && link(verificationHref(task), t("Show rows"));
    case "remove-worker":
    case "remove-master":
      return button(t("Remove…"), () => confirmRemoveMember(remedy.action.slice(7), member), { role: "admin" });
  }
}

export const findingList = (all) =>
  h("div.findings", all.slice(0, MAX_FINDINGS).map(findingCard), andMore(all.length - MAX_FINDINGS));

function findingCard(f) {
  const [tone] = SEVERITIES[f.severity];
  const details = [
    f.task && h("a", { href: taskHref(f.task) }, t("Task {task}", f)),
    h("span", { title: formatDateTime(f.sinceMs) }, t("for {time}", { time: formatAge(f.sinceMs) })),
    f.place && h("span", t("Binlog position"), " ", h("code", f.place)),
    f.code > 0 && h("span", t("Error {code}", f)),
  ];
  return h(
    `article.finding.${tone}`,
    { key: JSON.stringify([f.kind, f.task, f.source, f.member, f.lock, f.code]) },
    h("h3", severityBadge(f.severity), h("div", shortenLists(translatedSummary(f)))),
    h("p.about", details),
    // The error of a failed transaction quotes a statement, which must stay complete.
    f.cause && h("div.cause", f.place ? f.cause : shortenLists(f.cause)),
    f.advice && h("p", renderAdvice(f.advice)),
    h(
      "div.remedies",
      copyableStatements(f.advice),
      needsDiff(f) && h("div.remedy", h("a.button", { href: verificationHref(f.task) }, t("Verification"))),
      linksToCutover(f) && h("div.remedy", h("a.button", { href: cutoverHref(f.task) }, t("Cutover"))),
      f.remedies.map((remedy) => h("div.remedy", remedyControl(f, remedy), copyableCommand(remedy.command))),
      f.remedies.some(({ action }) => action === "skip") &&
        h("p.hint", t("A skip drops the whole transaction, with all its changes in all tables.")),
    ),
  );
}
