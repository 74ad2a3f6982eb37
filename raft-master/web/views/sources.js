// The sources, their workers and relay logs.
import { call, dmctl } from "../api.js";
import { h } from "../dom.js";
import { t } from "../i18n.js";
import { badge, button, empty, field, heading, select, table, taskLink } from "../parts/basics.js";
import { confirm } from "../parts/dialog.js";
import { may, store } from "../store.js";

/** Not shown where there is no other worker. */
export function transferButton({ source, worker: from }) {
  const others = store.overview.workers.filter(({ name, online }) => online && name !== from);
  const open = () => {
    let worker = others[0].name;
    const choose = (name) => {
      worker = name;
      store.draw();
    };
    const options = others.map(({ name, sources }) => [name, t("{name} (sources: {n})", { name, n: sources.length })]);
    confirm({
      title: t("Transfer source {source}", { source }),
      body: () => [
        field(t("To worker"), select(options, worker, choose)),
        h("p.hint", t("Its tasks stand still for a moment, and go on where they stood.")),
      ],
      commands: () => [dmctl("transfer-source", source, worker)],
      confirm: t("Transfer"),
      run: () => call("TransferSource", { source, worker }),
    });
  };
  return others.length > 0 && button(t("Transfer…"), open);
}

export function relay({ relay }) {
  if (!relay) return h("span.hint", t("off"));
  const running = relay.relayCatchUpMaster ? badge("ok", t("Up to date")) : badge("info", t("Catching up"));
  const stopped = relay.result?.errors.length ? badge("bad", t("Error")) : badge("idle", t("Paused"));
  const runs = relay.stage === "Running" && !relay.result;
  return h("span.state", runs ? running : stopped, h("code.hint", relay.relayBinlog));
}

function switchRelay({ source, relay }) {
  confirm({
    title: relay ? t("Stop the relay log of {source}?", { source }) : t("Keep a relay log of {source}?", { source }),
    body: () =>
      h(
        "p",
        relay
          ? t("Its tasks then read from the source, which must still have the binlog that they need.")
          : t("The worker copies the binlog to its disk, and the tasks read it there."),
      ),
    commands: () => [dmctl(relay ? "stop-relay" : "start-relay", "-s", source)],
    confirm: relay ? t("Stop") : t("Start"),
    run: () => call("OperateRelay", { op: relay ? "StopRelayV2" : "StartRelayV2", source }),
  });
}

function remove({ source }) {
  confirm({
    title: t("Remove {name} from the cluster?", { name: source }),
    danger: true,
    body: () => h("p", t("The cluster forgets its address and password. The database is not changed.")),
    commands: () => [dmctl("operate-source", "stop", source)],
    confirm: t("Remove"),
    run: () => call("OperateSource", { op: "StopSource", sourceID: [source] }),
  });
}

function row(source) {
  const tasks = store.overview.subtasks.filter((subtask) => subtask.source === source.source);
  const href = `#/sources/${encodeURIComponent(source.source)}`;
  return [
    source.source,
    h("span.state", h("a", { href }, source.source), !source.enabled && badge("idle", t("Disabled"))),
    source.address,
    source.worker || badge("bad", t("No worker")),
    h("span.state", tasks.length ? tasks.map(({ task }) => taskLink(task)) : "–"),
    relay(source),
    h(
      "div.actions",
      transferButton(source),
      source.worker && button(source.relay ? t("Stop relay…") : t("Start relay…"), () => switchRelay(source)),
      !tasks.length && button(t("Remove…"), () => remove(source), { role: "admin" }),
    ),
  ];
}

export function sources() {
  const draw = () => {
    const titles = [t("Source"), t("Address"), t("Worker"), t("Tasks"), t("Relay log"), ""];
    const all = store.overview.sources;
    return [
      heading("h1", t("Sources"), may("admin") && h("a.button.primary", { href: "#/new/source" }, t("New source"))),
      h("section.card", all.length ? table(titles, all.map(row)) : empty(t("There is no source yet."))),
    ];
  };
  return { section: "sources", title: () => t("Sources"), draw };
}
