// What the master that serves the page knows while it has no leader.
import { h } from "../dom.js";
import { formatDuration } from "../format.js";
import { t } from "../i18n.js";
import { badge, renderAdvice, table } from "./basics.js";

function describeTasks({ graceMs, leaderSeenAgoMs }) {
  if (!graceMs) return t("Running tasks continue without a leader, but they cannot fail over.");
  if (leaderSeenAgoMs === undefined) {
    return t("Workers stop their tasks after {time} without a leader. This master has seen no leader since it started.", {
      time: formatDuration(graceMs / 1000),
    });
  }
  const leftMs = graceMs - leaderSeenAgoMs;
  const values = { time: formatDuration(Math.abs(leftMs) / 1000) };
  return leftMs > 0
    ? t("Workers that have no leader will stop their tasks in about {time}.", values)
    : t("Workers that have no leader stopped their tasks about {time} ago. The tasks resume when a leader is elected.", values);
}

const peerRow = ({ name, address, reachable, heardAgoMs }) => [
  name,
  name,
  address,
  reachable ? badge("ok", t("Reachable")) : badge("bad", t("Unreachable")),
  heardAgoMs === undefined ? t("not since this master started") : t("{time} ago", { time: formatDuration(heardAgoMs / 1000) }),
];

export function quorumPanel(loss, message) {
  const { master, quorum, peers } = loss;
  const counts = { master, quorum, all: peers.length + 1, n: peers.filter(({ reachable }) => reachable).length + 1 };
  const [, advice = ""] = message.split(", Workaround: ");
  return h(
    "section.quorum",
    h(
      "div.finding.bad",
      h("h2", t("Master {master} reaches {n} of {all} masters, and a leader needs {quorum}", counts)),
      h("strong", describeTasks(loss)),
      table([t("Other masters"), t("Address"), t("State"), t("Last heard")], peers.map(peerRow)),
      h("p", renderAdvice(advice)),
    ),
  );
}
