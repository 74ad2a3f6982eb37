// A form for the common settings of a task. It changes individual keys of the file and preserves the others.

import { h } from "../dom.js";
import { t } from "../i18n.js";
import { store } from "../store.js";
import { button, field, select } from "./basics.js";
import { databasePicker } from "./database_picker.js";
import { checkbox, connectionFields, createForm, group, otherSettings, requireFields } from "./form.js";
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

export const taskInstances = (tree) => (Array.isArray(tree["mysql-instances"]) ? tree["mysql-instances"] : []);

export const requireTaskFields = (tree) =>
  requireFields(tree, [
    [t("Name"), ["name"]],
    [t("Host"), ["target-database", "host"]],
    [t("User"), ["target-database", "user"]],
    [t("Sources"), ["mysql-instances", 0]],
  ]);

/** Renders the form with the pre-check's `problems`. `createForm` describes `change`. */
export function taskForm(tree, isNew, problems, change) {
  const form = { ...createForm(tree, change), instances: taskInstances(tree) };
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
  return h(
    "div.form",
    group(
      t("Task"),
      h(
        "div.fields",
        form.input(t("Name"), ["name"], { disabled: !isNew }),
        choice(t("Mode"), "task-mode", modes),
        choice(t("Merge shards"), "shard-mode", shardModes),
      ),
      problemsAt("task-mode"),
    ),
    group(t("Target"), connectionFields(form, "target-database"), problemsAt("target-database")),
    group(t("Sources"), h("div.fields", sourceCheckboxes(form)), problemsAt("mysql-instances")),
    group(t("Databases"), h("div", databasePicker(form)), problemsAt("block-allow-list")),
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
    otherSettings(tree, FORM_KEYS),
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
  return [...all].map((id) => checkbox(id, ids.includes(id), () => toggle(id)));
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
  return Object.entries(groups).map(([name, text]) => checkbox(text, chosen.includes(name), () => toggle(name)));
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
