// Workers with their sources, and masters.
import { call, dmctl } from "../api.js";
import { h } from "../dom.js";
import { bytes, since } from "../format.js";
import { t } from "../i18n.js";
import { badge, bar, button, empty, facts, heading, table } from "../parts/basics.js";
import { confirm } from "../parts/dialog.js";
import { removeMember } from "../parts/findings.js";
import { store } from "../store.js";
import { relay, transferButton } from "./sources.js";

const online = (member) => (member.online ? badge("ok", t("Online")) : badge("bad", t("Offline")));
const removal = (type, member) =>
  !member.online && button(t("Remove…"), () => removeMember(type, member.name), { role: "admin" });

function balance() {
  const left = [...store.overview.balance];
  confirm({
    title: t("Spread the sources evenly?"),
    body: () => [
      h(
        "ul",
        left.map((move) => h("li", t("{source} moves from {from} to {to}", move))),
      ),
      h("p.hint", t("Its tasks stand still for a moment, and go on where they stood.")),
    ],
    commands: () => [dmctl("balance-sources")],
    confirm: t("Balance"),
    async run() {
      for (; left.length; left.shift()) await call("TransferSource", { source: left[0].source, worker: left[0].to });
    },
  });
}

function disk({ diskBytes, diskFreeBytes }) {
  const used = 1 - diskFreeBytes / diskBytes;
  const text = t("{free} free of {all}", { free: bytes(diskFreeBytes), all: bytes(diskBytes) });
  return h("span.trend", bar(t("Disk"), used, used > 0.9 && "bad"), text);
}

function worker(of) {
  const sources = store.overview.sources.filter((source) => source.worker === of.name);
  const row = (source) => [source.source, source.source, relay(source), h("div.actions", transferButton(source))];
  return h(
    "section.card.worker",
    { key: of.name },
    heading("h3", [of.name, " ", online(of)], removal("worker", of)),
    facts(
      [t("Address"), of.address],
      of.startedMs > 0 && [t("Up for"), since(of.startedMs)],
      of.diskBytes > 0 && [t("Disk"), disk(of)],
    ),
    sources.length ? table([t("Source"), t("Relay log"), ""], sources.map(row)) : empty(t("It has no source.")),
  );
}

function master(of) {
  const role = of.name === store.overview.leader ? badge("info", t("Leader")) : t("Follower");
  return [of.name, of.name, of.address, online(of), role, h("div.actions", removal("master", of))];
}

export function cluster() {
  const draw = () => {
    const { workers, masters, balance: moves } = store.overview;
    return [
      heading("h1", t("Cluster")),
      heading(
        "h2",
        t("Workers"),
        moves.length ? button(t("Balance…"), balance) : h("span.hint", t("The sources are spread evenly.")),
      ),
      workers.length ? h("div.cards", workers.map(worker)) : empty(t("No worker has joined yet.")),
      heading("h2", t("Masters")),
      h("section.card", table([t("Name"), t("Address"), t("State"), t("Role"), ""], masters.map(master))),
    ];
  };
  return { section: "cluster", title: () => t("Cluster"), draw };
}
