// The history of failovers, transfers and elections, and the audit log.
import { call } from "../api.js";
import { h } from "../dom.js";
import { formatDateTime, formatDuration } from "../format.js";
import { t } from "../i18n.js";
import { badge, emptyState, heading, table } from "../parts/basics.js";

const MAX_ENTRIES = 200;
const CAUSES = {
  WorkerLost: ["bad", () => t("Failover"), (event) => t("Worker {from} stopped responding.", event)],
  WorkerRestarted: ["warn", () => t("Failover"), (event) => t("Worker {from} restarted.", event)],
  SourceUnreachable: ["warn", () => t("Failover"), (event) => t("Worker {from} could not use the source or a target.", event)],
  WorkerStopped: ["info", () => t("Transfer"), (event) => t("Worker {from} was shut down.", event)],
  Transferred: ["info", () => t("Transfer"), (event) => t("{who} requested the transfer.", event)],
  Balanced: ["info", () => t("Transfer"), (event) => t("Worker {from} had more sources than the other workers.", event)],
  Rebound: ["idle", () => t("Transfer"), () => t("The source was reassigned with a new epoch.")],
};

function describeDowntime({ stoodMs, stoodLonger }) {
  if (stoodMs === undefined) return t("The source's tasks have not been reported as running since.");
  const time = stoodMs < 60_000 ? t("{n} s", { n: (stoodMs / 1000).toFixed(1) }) : formatDuration(stoodMs / 1000);
  return stoodLonger ? t("Downtime: at least {time}.", { time }) : t("Downtime: {time}.", { time });
}

function timelineEntry(event) {
  const item = (tone, kind, title, detail) =>
    h(
      `li.${tone}`,
      { key: `${event.atMs} ${event.source}` },
      h("time", formatDateTime(event.atMs)),
      h("div", h("p", badge(tone, kind), " ", h("strong", title)), h("p.hint", detail)),
    );
  if (event.cause === "LeaderElected") {
    const before =
      event.from &&
      event.from !== event.to &&
      t("The previous leader was {from}. Replication continues during an election.", event);
    return item("idle", t("Election"), t("Master {to} became the leader", event), before);
  }
  const [tone, kind, describeCause] = CAUSES[event.cause] ?? CAUSES.Rebound;
  return item(tone, kind(), t("{source} moved from {from} to {to}", event), `${describeCause(event)} ${describeDowntime(event)}`);
}

function auditRow({ time, who, command, outcome }, at) {
  const result =
    outcome === "done" ? badge("ok", t("Done")) : [badge("bad", t("Rejected")), " ", outcome.replace(/^refused /, "")];
  return [at, formatDateTime(Date.parse(time)), who || t("the leader"), h("code", command), result];
}

export function activityView() {
  let [events, commands] = [null, null];
  const draw = () => [
    heading("h1", t("Activity")),
    h(
      "section.card",
      heading("h2", t("Failovers and transfers")),
      events && h("ol.timeline", events.slice(-MAX_ENTRIES).reverse().map(timelineEntry)),
    ),
    h(
      "section.card.audit",
      heading("h2", t("Audit log")),
      commands?.length === 0 && emptyState(t("No changes recorded yet.")),
      commands?.length > 0 && table([t("Time"), t("Who"), t("Command"), t("Outcome")], commands.map(auditRow).reverse()),
    ),
  ];
  async function load(options) {
    ({ events } = await call("GetHistory", { eventsOnly: true }, options));
    ({ commands } = await call("ShowAudit", { limit: MAX_ENTRIES }, options));
  }
  return { section: "activity", title: () => t("Activity"), draw, load };
}
