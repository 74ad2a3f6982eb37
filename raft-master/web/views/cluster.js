// Workers with their sources, and masters.
import { call, dmctlCommand } from "../api.js";
import { h } from "../dom.js";
import { formatAge, formatBytes } from "../format.js";
import { t } from "../i18n.js";
import { badge, button, definitionList, emptyState, heading, progressBar, table } from "../parts/basics.js";
import { confirmAction } from "../parts/dialog.js";
import { confirmRemoveMember } from "../parts/findings.js";
import { store } from "../store.js";
import { relayStatus, relayWarning, transferButton } from "./sources.js";

const onlineBadge = (member) => (member.online ? badge("ok", t("Online")) : badge("bad", t("Offline")));
const removeButton = (type, member) =>
  !member.online && button(t("Remove…"), () => confirmRemoveMember(type, member.name), { role: "admin" });

function confirmBalance() {
  const remaining = [...store.overview.balance];
  confirmAction({
    title: t("Balance the sources across the workers?"),
    body: () => [
      h(
        "ul",
        remaining.map((move) => h("li", t("{source} moves from {from} to {to}", move))),
      ),
      h("p.hint", t("The affected tasks pause briefly and resume from their checkpoints.")),
      relayWarning(remaining.map(({ source }) => source)),
    ],
    commands: () => [dmctlCommand("balance-sources")],
    confirm: t("Balance"),
    async run() {
      for (; remaining.length; remaining.shift())
        await call("TransferSource", { source: remaining[0].source, worker: remaining[0].to });
    },
  });
}

function diskUsage({ diskBytes, diskFreeBytes }) {
  const used = 1 - diskFreeBytes / diskBytes;
  const text = t("{free} free of {all}", { free: formatBytes(diskFreeBytes), all: formatBytes(diskBytes) });
  return h("span.trend", progressBar(t("Disk"), used, used > 0.9 && "bad"), text);
}

function workerCard(member) {
  const sources = store.overview.sources.filter((source) => source.worker === member.name);
  const row = (source) => [source.source, source.source, relayStatus(source), h("div.actions", transferButton(source))];
  return h(
    "section.card.worker",
    { key: member.name },
    heading("h3", [member.name, " ", onlineBadge(member)], removeButton("worker", member)),
    definitionList(
      [t("Address"), member.address],
      member.startedMs > 0 && [t("Uptime"), formatAge(member.startedMs)],
      member.diskBytes > 0 && [t("Disk"), diskUsage(member)],
    ),
    sources.length ? table([t("Source"), t("Relay log"), ""], sources.map(row)) : emptyState(t("No sources assigned.")),
  );
}

function masterState(member) {
  if (member.online && member.role && !member.healthy) return badge("bad", t("Unhealthy"));
  return member.online && member.evicted ? badge("warn", t("Evicted")) : onlineBadge(member);
}

function masterRow(member) {
  const follower = member.role === "learner" ? t("Learner") : t("Follower");
  const role = member.name === store.overview.leader ? badge("info", t("Leader")) : follower;
  const figures = [member.term, member.appliedIndex, member.lagEntries, member.version, formatBytes(member.diskFreeBytes)];
  // A master of an earlier version reports none of these.
  const cells = figures.map((figure) => (member.version ? String(figure) : ""));
  const actions = h("div.actions", removeButton("master", member));
  return [member.name, member.name, member.address, masterState(member), role, ...cells, actions];
}

function mastersTable(masters) {
  const figures = [t("Term"), t("Applied index"), t("Lag"), t("Version"), t("Free disk")];
  return table([t("Name"), t("Address"), t("State"), t("Role"), ...figures, ""], masters.map(masterRow));
}

const toleranceBadge = (n) => n !== undefined && badge(n ? "ok" : "warn", t("Further failures tolerated: {n}", { n }));

function standbyBadge(standby) {
  if (!standby) return false;
  if (standby.state === "StandbyReady") return badge("ok", t("Every source has a standby worker"));
  if (standby.state === "StandbyMissing")
    return badge("warn", t("Sources without a standby worker: {n}", { n: standby.missing.length }));
  return badge("idle", t("Standby workers are not checked yet"));
}

export function clusterView() {
  const draw = () => {
    const { workers, masters, balance: moves, failureTolerance } = store.overview;
    return [
      heading("h1", t("Cluster")),
      heading(
        "h2",
        t("Workers"),
        standbyBadge(store.overview.standby),
        moves.length ? button(t("Balance…"), confirmBalance) : h("span.hint", t("The sources are balanced.")),
      ),
      workers.length ? h("div.cards", workers.map(workerCard)) : emptyState(t("No worker has joined yet.")),
      heading("h2", t("Masters"), toleranceBadge(failureTolerance)),
      h("section.card", mastersTable(masters)),
    ];
  };
  return { section: "cluster", title: () => t("Cluster"), draw };
}
