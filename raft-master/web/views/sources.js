// The sources, their health, workers and relay logs.

import { call, dmctlCommand } from "../api.js";
import { h } from "../dom.js";
import { t } from "../i18n.js";
import { badge, button, emptyState, field, heading, select, table, taskLink } from "../parts/basics.js";
import { confirmAction } from "../parts/dialog.js";
import { needsProbe, probeSources, sourceHealth } from "../parts/source_health.js";
import { hasRole, store } from "../store.js";

/** Warns about transferring the sources with these `ids` if any of them has a relay log. */
export const relayWarning = (ids) =>
  store.overview.sources.some(({ source, relay }) => relay && ids.includes(source)) &&
  h(
    "p.outdated",
    t("The relay log stays on the old worker. A task fails if the source has purged a binlog that the task still needs."),
  );

/** Renders the button that transfers a source, or nothing if no other worker is online. */
export function transferButton({ source, worker: from }) {
  const others = store.overview.workers.filter(({ name, online }) => online && name !== from);
  const open = () => {
    let worker = others[0].name;
    const choose = (name) => {
      worker = name;
      store.draw();
    };
    const options = others.map(({ name, sources }) => [name, t("{name} (sources: {n})", { name, n: sources.length })]);
    confirmAction({
      title: t("Transfer source {source}", { source }),
      body: () => [
        field(t("To worker"), select(options, worker, choose)),
        h("p.hint", t("The affected tasks pause briefly and resume from their checkpoints.")),
        relayWarning([source]),
      ],
      commands: () => [dmctlCommand("transfer-source", source, worker)],
      confirm: t("Transfer"),
      run: () => call("TransferSource", { source, worker }),
    });
  };
  return others.length > 0 && button(t("Transfer…"), open);
}

export function relayStatus({ relay }) {
  if (!relay) return h("span.hint", t("off"));
  const running = relay.relayCatchUpMaster ? badge("ok", t("Up to date")) : badge("info", t("Catching up"));
  const stopped = relay.result?.errors.length ? badge("bad", t("Error")) : badge("idle", t("Paused"));
  const isRunning = relay.stage === "Running" && !relay.result;
  return h("span.state", isRunning ? running : stopped, h("code.hint", relay.relayBinlog));
}

function confirmToggleRelay({ source, relay }) {
  confirmAction({
    title: relay ? t("Stop the relay log of {source}?", { source }) : t("Start the relay log of {source}?", { source }),
    danger: Boolean(relay),
    body: () =>
      h(
        "p",
        relay
          ? t(
              "Tasks will read directly from the source. A task fails if the source has purged a binlog that the task still needs.",
            )
          : t("The worker copies the binlog to its disk, and the tasks read that copy."),
      ),
    commands: () => [dmctlCommand(relay ? "stop-relay" : "start-relay", "-s", source)],
    confirm: relay ? t("Stop") : t("Start"),
    run: () => call("OperateRelay", { op: relay ? "StopRelayV2" : "StartRelayV2", source }),
  });
}

function confirmRemoveSource({ source }) {
  confirmAction({
    title: t("Remove {name} from the cluster?", { name: source }),
    danger: true,
    body: () =>
      h("p", t("The source's configuration, including its address and password, is deleted. The database is not changed.")),
    commands: () => [dmctlCommand("operate-source", "stop", source)],
    confirm: t("Remove"),
    run: () => call("OperateSource", { op: "StopSource", sourceID: [source] }),
  });
}

function sourceRow(source) {
  const tasks = store.overview.subtasks.filter((subtask) => subtask.source === source.source);
  const href = `#/sources/${encodeURIComponent(source.source)}`;
  return [
    source.source,
    h("span.state", h("a", { href }, source.source), !source.enabled && badge("idle", t("Disabled"))),
    source.address,
    sourceHealth(source),
    source.worker || badge("bad", t("No worker")),
    h("span.state", tasks.length ? tasks.map(({ task }) => taskLink(task)) : "–"),
    relayStatus(source),
    h(
      "div.actions",
      transferButton(source),
      source.worker && button(source.relay ? t("Stop relay…") : t("Start relay…"), () => confirmToggleRelay(source)),
      !tasks.length && button(t("Remove…"), () => confirmRemoveSource(source), { role: "admin" }),
    ),
  ];
}

export function sourcesView() {
  const draw = () => {
    const titles = [t("Source"), t("Address"), t("Health"), t("Worker"), t("Tasks"), t("Relay log"), ""];
    const all = store.overview.sources;
    return [
      heading(
        "h1",
        t("Sources"),
        all.length > 0 && hasRole("operator") && h("a.button", { href: "#/new/task" }, t("New task")),
        hasRole("admin") && h("a.button.primary", { href: "#/new/source" }, t("New source")),
      ),
      h("section.card", all.length ? table(titles, all.map(sourceRow)) : emptyState(t("No sources yet."))),
    ];
  };
  const load = () => probeSources(store.overview.sources.filter(needsProbe).map(({ source }) => source));
  return { section: "sources", title: () => t("Sources"), draw, load };
}
