// What needs a person, and the ways out.
import { call, dmctl } from "../api.js";
import { h } from "../dom.js";
import { moment, since } from "../format.js";
import { language, t } from "../i18n.js";
import { may, store } from "../store.js";
import { andMore, badge, button, command, field, taskHref } from "./basics.js";
import { confirm, perform } from "./dialog.js";

const MAX_FINDINGS = 20;
const SEVERITIES = {
  Critical: ["bad", () => t("Critical")],
  Warning: ["warn", () => t("Warning")],
  Notice: ["idle", () => t("Notice")],
};

/** The leader words them in English. For other languages, and without its numbers: */
const SUMMARIES = {
  "task-error": (f) => t("Task {task} on source {source} has stopped", f),
  "task-retrying": (f) => t("Task {task} on source {source} has an error, and tries again", f),
  "no-report": (f) => t("Worker {member} does not report on task {task}", f),
  paused: (f) => t("Task {task} on source {source} is paused", f),
  lag: (f) => t("Task {task} on source {source} is more than a minute behind", f),
  "rows-differ": (f) => t("Task {task} on source {source}: rows differ between source and target", f),
  "rows-missed": (f) => t("Task {task} on source {source}: changes have not found their row at the target", f),
  "task-finding": (f) => t("Task {task} on source {source}: a check found a risk to the data", f),
  "validation-error": (f) => t("The validation of task {task} on source {source} does not get on", f),
  "no-worker": (f) => t("Source {source} has no worker", f),
  "relay-error": (f) => t("The relay log of source {source} is not written", f),
  "shard-lock": (f) => t("Task {task} on source {source} waits for other shards", f),
  "worker-offline": (f) => t("Worker {member} is offline", f),
  "disk-low": (f) => t("The disk of worker {member} is nearly full", f),
  "master-offline": (f) => t("Master {member} is offline", f),
};

const ADVICE = {
  "no-report": () => t("The source moves to another worker when this one stays silent."),
  lag: () => t("If the lag keeps growing, look at the target's load, and at `worker-count` of the task."),
  "rows-differ": () => t("Mend the rows at the target, then mark them as mended."),
  "rows-missed": () => t("Somebody else may write to these tables at the target."),
  "no-worker": () => t("Start a dm-worker: it gets the source by itself."),
  "shard-lock": () => t("It goes on by itself when the other shards have had the statement. Or decide now:"),
  "worker-offline": () => t("Start it again, or remove it if it is gone for good."),
  "master-offline": () => t("Start it again, or remove it if it is gone for good."),
  "disk-low": () => t("Relay logs and large transactions stop when it is full."),
};

const advice = (finding) => (language() !== "en" && ADVICE[finding.kind]?.()) || finding.advice;

function summary(finding) {
  const translated = language() !== "en" && SUMMARIES[finding.kind]?.(finding);
  return translated || finding.summary.replace(/^./, (first) => first.toUpperCase());
}

const onEvent = ({ task, source, place }, op, sqls = []) =>
  call("HandleError", { op, task, sources: [source], binlogPos: place, sqls });

function skip(finding, remedy) {
  confirm({
    title: t("Skip the event at {place}?", finding),
    danger: true,
    body: () => h("p", t("It is never applied: the target will lack its changes unless you make them by hand.")),
    commands: () => [remedy.command],
    confirm: t("Skip"),
    run: () => onEvent(finding, "Skip"),
  });
}

function replace(finding) {
  const { task, source, place } = finding;
  let text = "";
  const oninput = (event) => {
    text = event.target.value;
    store.draw();
  };
  confirm({
    title: t("Replace the statement at {place}", finding),
    body: () => [
      h("p.cause", finding.cause),
      field(
        t("Statements that run in its place, with the source's names"),
        h("textarea", { rows: 4, required: true, spellcheck: "false", autofocus: true, oninput }),
      ),
    ],
    commands: () => [dmctl("binlog", "replace", task, "-s", source, "-b", place, text.trim() || "STATEMENT")],
    confirm: t("Replace"),
    run: () => onEvent(finding, "Replace", [text.trim()]),
  });
}

export function removeMember(type, name) {
  confirm({
    title: t("Remove {name} from the cluster?", { name }),
    danger: true,
    body: () =>
      h(
        "p",
        type === "worker"
          ? t("The cluster forgets it. It joins again if it is started.")
          : t("It no longer votes, and can only come back as a new master with an empty data directory."),
      ),
    commands: () => [dmctl("offline-member", `--${type}`, "--name", name)],
    confirm: t("Remove"),
    run: () => call("OfflineMember", { type, name }),
  });
}

const direct = (title, remedy, name, request) => () =>
  perform({ title, commands: () => [remedy.command], run: () => call(name, request) });

function control(finding, remedy) {
  const { task, source, member } = finding;
  const link = (href, text) => h("a.button", { href }, text);
  switch (remedy.action) {
    case "resume": {
      const request = { op: "Resume", name: task, sources: [source] };
      return button(t("Resume"), direct(t("Resume"), remedy, "OperateTask", request));
    }
    case "resume-relay": {
      const request = { op: "ResumeRelay", sources: [source] };
      return button(t("Resume"), direct(t("Resume"), remedy, "OperateWorkerRelayTask", request));
    }
    case "skip":
      return button(t("Skip…"), () => skip(finding, remedy));
    case "replace":
      return button(t("Replace…"), () => replace(finding));
    case "lock-skip":
      return link("#/locks", t("Skip…"));
    case "lock-exec":
      return link("#/locks", t("Execute…"));
    case "show-rows":
      return location.hash === taskHref(task)
        ? button(t("Show rows"), () => document.querySelector(".validation").scrollIntoView())
        : may("operator") && link(taskHref(task), t("Show rows"));
    case "remove-worker":
    case "remove-master":
      return button(t("Remove…"), () => removeMember(remedy.action.slice(7), member), { role: "admin" });
  }
}

/** Commands in an advice stand between back quotes. */
const withCode = (text) => text.split("`").map((piece, at) => (at % 2 ? h("code", piece) : piece));

export const findingList = (all) =>
  h("div.findings", all.slice(0, MAX_FINDINGS).map(finding), andMore(all.length - MAX_FINDINGS));

function finding(f) {
  const [tone, severity] = SEVERITIES[f.severity];
  const about = [
    f.task && h("a", { href: taskHref(f.task) }, t("Task {task}", f)),
    h("span", { title: moment(f.sinceMs) }, t("for {time}", { time: since(f.sinceMs) })),
    f.place && h("span", t("Binlog position"), " ", h("code", f.place)),
    f.code > 0 && h("span", t("Error {code}", f)),
  ];
  return h(
    `article.finding.${tone}`,
    { key: JSON.stringify([f.kind, f.task, f.source, f.member, f.lock]) },
    h("h3", badge(tone, severity()), summary(f)),
    h("p.about", about),
    f.cause && h("p.cause", f.cause),
    f.advice && h("p", withCode(advice(f))),
    h(
      "div.remedies",
      f.remedies.map((remedy) => h("div.remedy", control(f, remedy), command(remedy.command))),
    ),
  );
}
