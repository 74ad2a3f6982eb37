// What has moved, and who has changed what.
import { call } from "../api.js";
import { h } from "../dom.js";
import { duration, moment } from "../format.js";
import { t } from "../i18n.js";
import { badge, empty, heading, table } from "../parts/basics.js";

const MAX_ENTRIES = 200;
const CAUSES = {
  WorkerLost: ["bad", () => t("Failover"), (event) => t("Worker {from} no longer answered.", event)],
  WorkerRestarted: ["warn", () => t("Failover"), (event) => t("Worker {from} was started anew.", event)],
  SourceUnreachable: ["warn", () => t("Failover"), (event) => t("Worker {from} did not reach the source.", event)],
  WorkerStopped: ["info", () => t("Hand-over"), (event) => t("Worker {from} was shut down.", event)],
  Transferred: ["info", () => t("Hand-over"), (event) => t("{who} asked for it.", event)],
  Balanced: ["info", () => t("Hand-over"), (event) => t("Worker {from} had more sources than others.", event)],
  Rebound: ["idle", () => t("Hand-over"), () => t("The worker got the source under a new epoch.")],
};

function stood({ stoodMs, stoodLonger }) {
  if (stoodMs === undefined) return t("Its tasks have not been seen running since.");
  const time = stoodMs < 60_000 ? t("{n} s", { n: (stoodMs / 1000).toFixed(1) }) : duration(stoodMs / 1000);
  return stoodLonger ? t("It stood still for at least {time}.", { time }) : t("It stood still for {time}.", { time });
}

function entry(event) {
  const item = (tone, kind, what, detail) =>
    h(
      `li.${tone}`,
      { key: `${event.atMs} ${event.source}` },
      h("time", moment(event.atMs)),
      h("div", h("p", badge(tone, kind), " ", h("strong", what)), h("p.hint", detail)),
    );
  if (event.cause === "LeaderElected") {
    const before = event.from && event.from !== event.to && t("Before it, {from} led. Rows go on during an election.", event);
    return item("idle", t("Election"), t("Master {to} leads", event), before);
  }
  const [tone, kind, why] = CAUSES[event.cause] ?? CAUSES.Rebound;
  return item(tone, kind(), t("{source} moved from {from} to {to}", event), `${why(event)} ${stood(event)}`);
}

function audited({ time, who, command, outcome }, at) {
  const result =
    outcome === "done" ? badge("ok", t("Done")) : [badge("bad", t("Refused")), " ", outcome.replace(/^refused /, "")];
  return [at, moment(Date.parse(time)), who || t("the leader"), h("code", command), result];
}

export function activity() {
  let [events, commands] = [null, null];
  const draw = () => [
    heading("h1", t("Activity")),
    h(
      "section.card",
      heading("h2", t("Failovers and hand-overs")),
      events && h("ol.timeline", events.slice(-MAX_ENTRIES).reverse().map(entry)),
    ),
    h(
      "section.card.audit",
      heading("h2", t("Audit log")),
      commands?.length === 0 && empty(t("Nobody has changed anything yet.")),
      commands?.length > 0 && table([t("Time"), t("Who"), t("Command"), t("Outcome")], commands.map(audited).reverse()),
    ),
  ];
  async function load(options) {
    ({ events } = await call("GetHistory", { eventsOnly: true }, options));
    ({ commands } = await call("ShowAudit", { limit: MAX_ENTRIES }, options));
  }
  return { section: "activity", title: () => t("Activity"), draw, load };
}
