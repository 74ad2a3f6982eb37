// Shard DDL locks: who waits for whom, and the ways out.
import { call } from "../api.js";
import { h } from "../dom.js";
import { count } from "../format.js";
import { t } from "../i18n.js";
import { badge, button, command, empty, heading, taskLink } from "../parts/basics.js";
import { confirm } from "../parts/dialog.js";
import { store } from "../store.js";

const WAYS = {
  "lock-skip": {
    op: "SkipLock",
    verb: () => t("Skip"),
    label: () => t("Skip…"),
    effect: (lock) => t("{table} stays as it is, and this shard goes on. If its rows no longer fit there, the task stops.", lock),
  },
  "lock-exec": {
    op: "ExecLock",
    verb: () => t("Execute"),
    label: () => t("Execute…"),
    effect: (lock) =>
      t("The statement runs on {table} now. If rows of the other shards no longer fit there, their sources stop.", lock),
  },
};

const name = ({ source, schema, table }) => (table ? `${source} ${schema}.${table}` : source);

function way(lock, shard, remedy) {
  const { op, verb, label, effect } = WAYS[remedy.action];
  const request = { ID: lock.id, op, sources: [shard.source], database: shard.schema, table: shard.table };
  const open = () =>
    confirm({
      title: `${verb()}: ${name(shard)}`,
      danger: true,
      body: () => [h("p.cause", lock.ddls.join(";\n")), h("p", effect(lock))],
      commands: () => [remedy.command],
      confirm: verb(),
      run: () => call("UnlockDDLLock", request),
    });
  return h(
    "div.way",
    h("p", h("strong", verb(), ": "), effect(lock)),
    h("div.remedy", button(label(), open), command(remedy.command)),
  );
}

function shards(tone, title, list, all) {
  const more = all > list.length && h("li.hint", t("and {n} more", { n: count(all - list.length) }));
  const items = list.map((shard) => h("li", h("code", name(shard))));
  return h("div", badge(tone, `${title} · ${count(all)}`), h("ul", items, more));
}

function lock(of) {
  const waits = (shard) =>
    h(
      "div.waiting",
      { key: name(shard) },
      h("h3", t("{shard} waits", { shard: name(shard) })),
      h("p", shard.reason || t("It only waits for its turn.")),
      shard.reason && [
        h("p.hint", t("It goes on by itself when the other shards have had the statement. Or decide now:")),
        shard.remedies.map((remedy) => way(of, shard, remedy)),
      ],
    );
  return h(
    "section.card.lock",
    { key: of.id },
    heading("h2", h("code", of.table), h("span", t("Task"), " ", taskLink(of.task))),
    h("p.cause", of.ddls.join(";\n")),
    h(
      "div.shards",
      shards("warn", t("Stand at the statement"), of.waiting, of.waiting.length),
      shards("info", t("Have not come to it"), of.awaited, of.awaitedCount),
      shards("ok", t("Have had it"), of.passed, of.passedCount),
    ),
    of.waiting.length ? h("div", of.waiting.map(waits)) : h("p.hint", t("Nobody waits: rows of all shards go on.")),
  );
}

export function locks() {
  const draw = () => {
    const all = [...store.overview.locks].sort((a, b) => b.waiting.length - a.waiting.length);
    return [
      heading("h1", t("Shard locks")),
      all.length
        ? h("div", all.map(lock))
        : h("section.card", empty(t("No merged table has shards that differ by a DDL statement."))),
    ];
  };
  return { section: "locks", title: () => t("Shard locks"), draw };
}
