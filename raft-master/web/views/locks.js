// Shard DDL locks: which shards wait for which, and how to resolve each lock.
import { call } from "../api.js";
import { h } from "../dom.js";
import { formatCount } from "../format.js";
import { t } from "../i18n.js";
import { badge, button, copyableCommand, emptyState, heading, taskLink } from "../parts/basics.js";
import { confirmAction } from "../parts/dialog.js";
import { store } from "../store.js";

const RESOLUTIONS = {
  "lock-skip": {
    op: "SkipLock",
    verb: () => t("Skip"),
    label: () => t("Skip…"),
    effect: (lock) =>
      t("{table} is not altered, and this shard resumes. If its rows no longer match that table, the task fails.", lock),
  },
  "lock-exec": {
    op: "ExecLock",
    verb: () => t("Execute"),
    label: () => t("Execute…"),
    effect: (lock) =>
      t(
        "The statement runs on {table} now, for the rows of all shards: data that it drops is lost. If rows of the other shards no longer match that table, their subtasks fail.",
        lock,
      ),
  },
};

const shardName = ({ source, schema, table }) => (table ? `${source} ${schema}.${table}` : source);

function resolution(lock, shard, remedy) {
  const { op, verb, label, effect } = RESOLUTIONS[remedy.action];
  const request = { ID: lock.id, op, sources: [shard.source], database: shard.schema, table: shard.table };
  const open = () =>
    confirmAction({
      title: `${verb()}: ${shardName(shard)}`,
      danger: true,
      body: () => [h("p.cause", lock.ddls.join(";\n")), h("p", effect(lock))],
      commands: () => [remedy.command],
      confirm: verb(),
      run: () => call("UnlockDDLLock", request),
    });
  return h(
    "div.resolution",
    h("p", h("strong", verb(), ": "), effect(lock)),
    h("div.remedy", button(label(), open), copyableCommand(remedy.command)),
  );
}

function shardGroup(tone, title, list, all) {
  const more = all > list.length && h("li.hint", t("and {n} more", { n: formatCount(all - list.length) }));
  const items = list.map((shard) => h("li", h("code", shardName(shard))));
  return h("div", badge(tone, `${title} · ${formatCount(all)}`), h("ul", items, more));
}

function lockCard(lock) {
  const waitingShard = (shard) =>
    h(
      "div.waiting",
      { key: shardName(shard) },
      h("h3", t("{shard} is waiting", { shard: shardName(shard) })),
      h("p", shard.reason || t("The shard is waiting for its turn.")),
      shard.reason && [
        h(
          "p.hint",
          t("Replication resumes automatically when the other shards reach the statement. To resolve the lock manually:"),
        ),
        shard.remedies.map((remedy) => resolution(lock, shard, remedy)),
      ],
    );
  return h(
    "section.card.lock",
    { key: lock.id },
    heading("h2", h("code", lock.table), h("span", t("Task"), " ", taskLink(lock.task))),
    h("p.cause", lock.ddls.join(";\n")),
    h(
      "div.shards",
      shardGroup("warn", t("Waiting"), lock.waiting, lock.waiting.length),
      shardGroup("info", t("Not reached"), lock.awaited, lock.awaitedCount),
      shardGroup("ok", t("Applied"), lock.passed, lock.passedCount),
    ),
    lock.waiting.length
      ? h("div", lock.waiting.map(waitingShard))
      : h("p.hint", t("No shard is waiting: all shards continue to replicate.")),
  );
}

export function locksView() {
  const draw = () => {
    const all = [...store.overview.locks].sort((a, b) => b.waiting.length - a.waiting.length);
    return [
      heading("h1", t("Shard locks")),
      all.length
        ? h("div", all.map(lockCard))
        : h("section.card", emptyState(t("No shard locks: the shards of every merged table have applied the same DDL."))),
    ];
  };
  return { section: "locks", title: () => t("Shard locks"), draw };
}
