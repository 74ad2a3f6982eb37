// A form for the common settings of a task. It changes individual keys of the file and preserves the others.

import { h } from "../dom.js";
import { t } from "../i18n.js";
import { hasRole, store } from "../store.js";
import { button, field, select } from "./basics.js";
import { databasePicker } from "./database_picker.js";
import { checkbox, connectionFields, createForm, group, otherSettings, requireFields } from "./form.js";
import { checkLine, concernsSwitch, splitByGrants } from "./inspection.js";
import { changeNewSource, createNewSource } from "./new_source.js";
import { gtidField } from "./source_form.js";

const FORM_KEYS = [
  "name",
  "task-mode",
  "shard-mode",
  "target-database",
  "mysql-instances",
  "block-allow-list",
  "routes",
  "objects",
  "diff",
];

/** The shadow tables of an online schema change can be replicated like other tables only if no rule merges or renames them. */
const ONLINE_DDL = [["online-ddl"], true];

export const taskInstances = (tree) => (Array.isArray(tree["mysql-instances"]) ? tree["mysql-instances"] : []);

export const requireTaskFields = (tree) =>
  requireFields(tree, [
    [t("Name"), ["name"]],
    [t("Host"), ["target-database", "host"]],
    [t("User"), ["target-database", "user"]],
    [t("Sources"), ["mysql-instances", 0]],
  ]);

/** Renders the form with the pre-check's `problems`. `createForm` describes `change`, and `set` changes the editor's `draft`. */
export function taskForm(draft, isNew, problems, change, set) {
  const { tree, undecided, newSource } = draft;
  const form = { ...createForm(tree, change, undecided), instances: taskInstances(tree), newSource, set };
  const choice = (label, key, options, relatedChanges = () => []) => {
    const value = String(tree[key] ?? "");
    const all = options.some(([known]) => known === value) ? options : [...options, [value, value]];
    return field(
      label,
      select(all, value, (chosen) => change([[key], chosen || undefined], ...relatedChanges(chosen))),
    );
  };
  // The results beside the form have the script with the grants, and the problems of the switch.
  const ownProblems = splitByGrants(problems).others.filter((line) => !concernsSwitch(line));
  const problemsAt = (...path) =>
    ownProblems.filter((line) => path.every((key, index) => line.setting[index] === key)).map(checkLine);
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
        choice(t("Mode"), "task-mode", modes, isNew ? defaultsOfMode : undefined),
        choice(t("Merge shards"), "shard-mode", shardModes, isNew ? () => [ONLINE_DDL] : undefined),
      ),
      problemsAt("task-mode"),
    ),
    group(
      t("Sources"),
      h("div.fields", sourceCheckboxes(form), isNew && hasRole("admin") && newSourceCheckbox(form)),
      newSource && newSourceFields(form),
      problemsAt("mysql-instances"),
    ),
    group(t("Target"), h("div.target", connectionFields(form, "target-database")), problemsAt("target-database")),
    group(t("Databases"), h("div", databasePicker(form)), problemsAt("block-allow-list")),
    group(
      t("Other objects"),
      h("div.fields", objectCheckboxes(form)),
      h("p.hint", t("Triggers and events take effect on the target only with the cutover.")),
      problemsAt("objects"),
    ),
    tree["task-mode"] !== "full" &&
      group(t("Verification and switch"), autoRepairCheckbox(form), isNew && switchChoice(draft, set)),
    group(
      t("Routes"),
      h(
        "div",
        Object.keys(tree.routes ?? {}).map((name) =>
          h("div.route", { key: name }, routeInputs(form, name), problemsAt("routes", name)),
        ),
      ),
      button(t("Add a route"), () => addRoute(form, isNew ? [ONLINE_DDL] : [])),
    ),
    otherSettings(tree, FORM_KEYS),
  );
}

/** Returns the settings that `dmctl migrate` uses for a mode. Only a switch creates triggers and events. */
const defaultsOfMode = (mode) => [
  [["objects"], mode === "full" ? ["views", "routines"] : ["views", "routines", "triggers", "events"]],
  [["diff", "auto-repair"], mode === "all"],
];

const sourceIds = (tree) => taskInstances(tree).map((instance) => String(instance?.["source-id"]));

/** Returns the change of `tree` that adds the source `id` to the task, or removes it. */
export function toggleSource(tree, id) {
  const ids = sourceIds(tree);
  if (ids.includes(id)) return [["mysql-instances", ids.indexOf(id)]];
  const list = Object.keys(tree["block-allow-list"] ?? {})[0];
  const routes = Object.keys(tree.routes ?? {});
  const added = { "source-id": id, "block-allow-list": list, "route-rules": routes.length ? routes : undefined };
  return ids.length ? [["mysql-instances", ids.length], added] : [["mysql-instances"], [added]];
}

function sourceCheckboxes({ tree, newSource, change }) {
  const ids = sourceIds(tree);
  const all = new Set([...store.overview.sources.map(({ source }) => source), ...ids]);
  all.delete(newSource?.tree["source-id"]);
  return [...all].map((id) => checkbox(id, ids.includes(id), () => change(toggleSource(tree, id))));
}

function newSourceCheckbox({ tree, newSource, change, set }) {
  const toggle = () => {
    const source = newSource ?? createNewSource();
    const id = source.tree["source-id"];
    set({ newSource: newSource ? null : source });
    if (sourceIds(tree).includes(id) === Boolean(newSource)) change(toggleSource(tree, id));
  };
  return checkbox(t("A new source"), Boolean(newSource), toggle);
}

function newSourceFields({ tree, newSource, change, set }) {
  const changeSource = (...changes) => {
    const index = sourceIds(tree).indexOf(newSource.tree["source-id"]);
    changeNewSource(newSource, changes);
    set({ checked: null });
    if (index >= 0) change([["mysql-instances", index, "source-id"], newSource.tree["source-id"]]);
  };
  const form = createForm(newSource.tree, changeSource, newSource.undecided);
  const parse = (text) => text.trim() || newSource.tree["source-id"];
  return h(
    "div.new-source",
    connectionFields(form, "from"),
    h("div.fields", form.input(t("Source name"), ["source-id"], { parse }), gtidField(form)),
  );
}

function autoRepairCheckbox({ tree, change }) {
  const isOn = /^(true|yes|on)$/i.test(tree.diff?.["auto-repair"]);
  return checkbox(t("Repair tables that may differ automatically"), isOn, () => change([["diff", "auto-repair"], !isOn]));
}

function switchChoice({ checkedSwitch }, set) {
  const choices = [
    ["forward", t("Yes, without a way back")],
    ["reverse", t("Yes, with a way back")],
    ["", t("No")],
  ];
  const choose = (chosen) => set({ checkedSwitch: chosen, checked: null });
  return h("div.fields", field(t("Also check what the switch needs"), select(choices, checkedSwitch, choose)));
}

function objectCheckboxes({ tree, change }) {
  const groups = {
    views: t("Views"),
    routines: t("Routines"),
    triggers: t("Triggers"),
    events: t("Scheduled events"),
    accounts: t("Accounts"),
  };
  const toNames = (value) => [value ?? []].flat().map((name) => String(name).trim().toLowerCase());
  const chosen = toNames(tree.objects);
  const toggled = (before, name) => {
    const names = before.includes(name) ? before.filter((other) => other !== name) : [...before, name];
    return names.length ? names : undefined;
  };
  const toggle = (name) => change([["objects"], (value) => toggled(toNames(value), name)]);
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

function addRoute({ tree, instances, change }, relatedChanges) {
  let number = 1;
  while (Object.hasOwn(tree.routes ?? {}, `route-${number}`)) number++;
  const name = `route-${number}`;
  const used = instances.map((instance, index) => [
    ["mysql-instances", index, "route-rules"],
    [...routeRules(instance), name],
  ]);
  change([["routes", name], { "schema-pattern": "" }], ...used, ...relatedChanges);
}
