// A form for the common settings of a task. It changes individual keys of the file and preserves the others.
import { h } from "../dom.js";
import { t } from "../i18n.js";
import { store } from "../store.js";
import { button, field, select } from "./basics.js";
import { checkLine } from "./inspection.js";

const FORM_KEYS = [
  "name",
  "task-mode",
  "shard-mode",
  "target-database",
  "mysql-instances",
  "block-allow-list",
  "routes",
  "objects",
];

/** Renders the form with the pre-check's `problems`. `change([path, value], …)` sets keys, or removes those without a value. */
export function taskForm(tree, isNew, problems, change) {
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
  const problemsAt = (...path) =>
    problems.filter((line) => path.every((key, index) => line.setting[index] === key)).map(checkLine);
  const group = (title, ...content) => h("fieldset", h("legend", title), content);
  const instances = Array.isArray(tree["mysql-instances"]) ? tree["mysql-instances"] : [];
  const form = { tree, instances, input, change };
  const others = Object.keys(tree).filter((key) => !FORM_KEYS.includes(key));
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
      problemsAt("task-mode"),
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
      problemsAt("target-database"),
    ),
    group(t("Sources"), h("div.fields", sourceCheckboxes(form)), problemsAt("mysql-instances")),
    group(t("Databases"), h("div", databaseInputs(form)), problemsAt("block-allow-list")),
    group(
      t("Other objects"),
      h("div.fields", objectCheckboxes(form)),
      h("p.hint", t("Triggers and events take effect on the target only with the cutover.")),
      problemsAt("objects"),
    ),
    group(
      t("Routes"),
      h(
        "div",
        Object.keys(tree.routes ?? {}).map((name) =>
          h("div.route", { key: name }, routeInputs(form, name), problemsAt("routes", name)),
        ),
      ),
      button(t("Add a route"), () => addRoute(form)),
    ),
    h(
      "p.hint",
      t("Settings that this form does not show are preserved. Comments are removed."),
      others.map((key) => [" ", h("code", key)]),
    ),
  );
}

function sourceCheckboxes({ tree, instances, change }) {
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

function objectCheckboxes({ tree, change }) {
  const groups = {
    views: t("Views"),
    routines: t("Routines"),
    triggers: t("Triggers"),
    events: t("Scheduled events"),
    accounts: t("Accounts"),
  };
  const chosen = [tree.objects ?? []].flat().map((name) => String(name).trim().toLowerCase());
  const toggle = (name) => {
    const names = chosen.includes(name) ? chosen.filter((other) => other !== name) : [...chosen, name];
    change([["objects"], names.length ? names : undefined]);
  };
  return Object.entries(groups).map(([name, text]) =>
    h("label.choice", h("input", { type: "checkbox", checked: chosen.includes(name), onchange: () => toggle(name) }), text),
  );
}

function databaseInputs({ tree, input }) {
  const lists = Object.entries(tree["block-allow-list"] ?? {});
  if (!lists.length) return h("p.hint", t("All databases of the sources."));
  const parse = (text) =>
    text
      .split(/[,，]/)
      .map((name) => name.trim())
      .filter(Boolean);
  return lists.map(([name, list]) =>
    input(t("Names or patterns, comma-separated (list “{name}”)", { name }), ["block-allow-list", name, "do-dbs"], {
      value: [list?.["do-dbs"] ?? []].flat().join(", "),
      parse,
    }),
  );
}

const routeRules = (instance) => [instance?.["route-rules"] ?? []].flat();

function routeInputs({ instances, input, change }, name) {
  const key = (last) => ["routes", name, last];
  const unused = instances.flatMap((instance, index) => {
    const at = routeRules(instance).map(String).indexOf(name);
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
    [...routeRules(instance), name],
  ]);
  change([["routes", name], { "schema-pattern": "" }], ...used);
}
