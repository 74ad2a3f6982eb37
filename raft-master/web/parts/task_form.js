// The common settings of a task as a form. It changes single keys of the file, so all others stay.
import { h } from "../dom.js";
import { t } from "../i18n.js";
import { store } from "../store.js";
import { button, field, select } from "./basics.js";
import { checkLine } from "./inspection.js";

const KNOWN = ["name", "task-mode", "shard-mode", "target-database", "mysql-instances", "block-allow-list", "routes"];

/** `change([path, value], …)` changes the file; without a value a key is removed. `found` are results of the pre-check. */
export function taskForm(tree, isNew, found, change) {
  const at = (path) => path.reduce((node, key) => node?.[key], tree);
  const input = (label, path, { parse = (text) => text || undefined, value = at(path) ?? "", ...props } = {}) => {
    const onchange = (event) => change([path, parse(event.target.value)]);
    return field(label, h("input", { value, onchange, autocomplete: "off", spellcheck: "false", ...props }));
  };
  const choice = (label, key, options) => {
    const value = String(tree[key] ?? "");
    const all = options.some(([known]) => known === value) ? options : [...options, [value, value]];
    return field(
      label,
      select(all, value, (chosen) => change([[key], chosen || undefined])),
    );
  };
  const beside = (...path) => found.filter((line) => path.every((key, index) => line.setting[index] === key)).map(checkLine);
  const group = (title, ...content) => h("fieldset", h("legend", title), content);
  const instances = Array.isArray(tree["mysql-instances"]) ? tree["mysql-instances"] : [];
  const form = { tree, instances, input, change };
  const others = Object.keys(tree).filter((key) => !KNOWN.includes(key));
  const modes = [
    ["all", t("Copy + replicate")],
    ["full", t("Copy only")],
    ["incremental", t("Replicate only")],
  ];
  const shardModes = [
    ["", t("No")],
    ["pessimistic", "pessimistic"],
    ["optimistic", "optimistic"],
  ];
  const target = (key) => ["target-database", key];
  return h(
    "div.form",
    group(
      t("Task"),
      h(
        "div.fields",
        input(t("Name"), ["name"], { disabled: !isNew }),
        choice(t("Mode"), "task-mode", modes),
        choice(t("Merge shards"), "shard-mode", shardModes),
      ),
      beside("task-mode"),
    ),
    group(
      t("Target"),
      h(
        "div.fields",
        input(t("Host"), target("host")),
        input(t("Port"), target("port"), { type: "number", parse: (text) => Number(text) || undefined }),
        input(t("User"), target("user")),
        input(t("Password"), target("password"), { type: "password", autocomplete: "new-password", parse: String }),
      ),
      beside("target-database"),
    ),
    group(t("Sources"), h("div.fields", sources(form)), beside("mysql-instances")),
    group(t("Databases"), h("div", databases(form)), beside("block-allow-list")),
    group(
      t("Routes"),
      h(
        "div",
        Object.keys(tree.routes ?? {}).map((name) => h("div.route", { key: name }, route(form, name), beside("routes", name))),
      ),
      button(t("Add a route"), () => addRoute(form)),
    ),
    h(
      "p.hint",
      t("Settings that this form does not show stay as they are; comments do not."),
      others.map((key) => [" ", h("code", key)]),
    ),
  );
}

function sources({ tree, instances, change }) {
  const ids = instances.map((instance) => String(instance?.["source-id"]));
  const toggle = (id) => {
    if (ids.includes(id)) return change([["mysql-instances", ids.indexOf(id)]]);
    const list = Object.keys(tree["block-allow-list"] ?? {})[0];
    const routes = Object.keys(tree.routes ?? {});
    const added = { "source-id": id, "block-allow-list": list, "route-rules": routes.length ? routes : undefined };
    return change(instances.length ? [["mysql-instances", instances.length], added] : [["mysql-instances"], [added]]);
  };
  const all = new Set([...store.overview.sources.map(({ source }) => source), ...ids]);
  return [...all].map((id) =>
    h("label.choice", { key: id }, h("input", { type: "checkbox", checked: ids.includes(id), onchange: () => toggle(id) }), id),
  );
}

function databases({ tree, input }) {
  const lists = Object.entries(tree["block-allow-list"] ?? {});
  if (!lists.length) return h("p.hint", t("All databases of the sources."));
  const parse = (text) =>
    text
      .split(/[,，]/)
      .map((name) => name.trim())
      .filter(Boolean);
  return lists.map(([name, list]) =>
    input(t("Names or patterns, with commas between them (list “{name}”)", { name }), ["block-allow-list", name, "do-dbs"], {
      value: [list?.["do-dbs"] ?? []].flat().join(", "),
      parse,
    }),
  );
}

const rulesOf = (instance) => [instance?.["route-rules"] ?? []].flat();

function route({ instances, input, change }, name) {
  const key = (last) => ["routes", name, last];
  const unused = instances.flatMap((instance, index) => {
    const at = rulesOf(instance).map(String).indexOf(name);
    return at < 0 ? [] : [[["mysql-instances", index, "route-rules", at]]];
  });
  return h(
    "div.fields",
    input(t("Source database"), key("schema-pattern")),
    input(t("Source table"), key("table-pattern")),
    input(t("Target database"), key("target-schema")),
    input(t("Target table"), key("target-table")),
    button(t("Remove"), () => change([["routes", name]], ...unused), { "aria-label": `${t("Remove")} ${name}` }),
  );
}

function addRoute({ tree, instances, change }) {
  let number = 1;
  while (Object.hasOwn(tree.routes ?? {}, `route-${number}`)) number++;
  const name = `route-${number}`;
  const used = instances.map((instance, index) => [
    ["mysql-instances", index, "route-rules"],
    [...rulesOf(instance), name],
  ]);
  change([["routes", name], { "schema-pattern": "" }], ...used);
}
