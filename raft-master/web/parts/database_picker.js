// The part of the task form that selects databases.
import { h } from "../dom.js";
import { t } from "../i18n.js";
import { andMore, button, errorBox } from "./basics.js";
import { checkbox } from "./form.js";
import { checkLine } from "./inspection.js";
import { forgetProbe, probeOf } from "./source_health.js";

const ALL = "*";
const MAX_DATABASES = 200;

const toList = (value) => [value ?? []].flat().map(String);
const hasOtherSelection = (list) => toList(list?.["do-tables"]).length + toList(list?.["ignore-dbs"]).length > 0;
const isEmpty = (list) => !toList(list?.["do-dbs"]).length && !hasOtherSelection(list);

/** Throws if a list selects nothing, because the task would then migrate every database. */
export function requireDatabases(tree) {
  if (Object.values(tree["block-allow-list"] ?? {}).some(isEmpty))
    throw new Error(t("Select at least one database, or “All databases” (*)."));
}

/** Returns a pattern that matches only `name`, even if the name has wildcards or the separators of the text field. */
function exactPattern(name) {
  if (!/^[~\s]|\s$|[*?[,，]/.test(name)) return name;
  return `~^${name.replace(/[^\p{L}\p{N}_]/gu, (symbol) => `\\x{${symbol.codePointAt(0).toString(16)}}`)}$`;
}

/** Explains why a stored source contributes no databases, if that is so. */
function probeProblem(source) {
  const { pending, value, error } = probeOf(source) ?? { pending: true };
  if (value?.databases.length) return null;
  if (pending) return h("p.hint", t("Listing the databases of {source}…", { source }));
  // The pre-check lists the missing grants together with those of the task.
  const failures = (value?.lines ?? []).filter(
    (line) => !line.grants.length && (line.state === "failure" || line.name === "databases"),
  );
  const reason = failures.length
    ? failures.map(checkLine)
    : h("p.hint", t("The account sees no database. It may lack the SELECT privilege."));
  return h(
    "div",
    h(
      "h3",
      source,
      " ",
      button(t("Retry"), () => forgetProbe(source)),
    ),
    errorBox(error) || reason,
  );
}

function listPicker({ input, change, instances, newSource }, name, list, showName) {
  const path = ["block-allow-list", name, "do-dbs"];
  const chosen = toList(list?.["do-dbs"]);
  const sources = instances
    .filter((item) => String(item?.["block-allow-list"]) === name)
    .map((item) => String(item["source-id"]));
  const stored = sources.filter((source) => source !== newSource?.tree["source-id"]);
  const inspections = [...stored.map((source) => probeOf(source)?.value), newSource?.inspection];
  const databases = [...new Set(inspections.flatMap((inspection) => inspection?.databases ?? []))].sort();
  const option = (label, pattern) => {
    const toggle = (names) => (names.includes(pattern) ? names.filter((other) => other !== pattern) : [...names, pattern]);
    const disabled = pattern !== ALL && chosen.includes(ALL);
    return checkbox(label, disabled || chosen.includes(pattern), () => change([path, (value) => toggle(toList(value))]), {
      disabled,
    });
  };
  const parse = (text) =>
    text
      .split(/[,，]/)
      .map((part) => part.trim())
      .filter(Boolean);
  return h(
    "div.databases",
    { key: name },
    showName && h("h3", name),
    option(t("All databases, including future ones"), ALL),
    h(
      "div.names",
      databases.slice(0, MAX_DATABASES).map((database) => option(h("code", database), exactPattern(database))),
    ),
    andMore(databases.length - MAX_DATABASES),
    h("div", instances.length ? stored.map(probeProblem) : h("p.hint", t("Select a source to list its databases."))),
    input(t("Names or patterns, comma-separated"), path, { value: chosen.join(", "), parse }),
    h("p.hint", t("Type a database that is not listed. Check shows the grants that the account needs for it.")),
    !chosen.length &&
      hasOtherSelection(list) &&
      h("p.outdated", t("The task migrates all databases that the other rules in the file allow.")),
    chosen.length > 0 &&
      toList(list["ignore-dbs"]).length > 0 &&
      h("p.outdated", t("This selection overrides ignore-dbs in the file.")),
  );
}

export function databasePicker(form) {
  const lists = Object.entries(form.tree["block-allow-list"] ?? {});
  const unfiltered = form.instances.filter((item) => !item?.["block-allow-list"] && !item?.["black-white-list"]);
  const sources = unfiltered.map((item) => item?.["source-id"]).join(", ");
  return [
    sources &&
      h(
        "p.outdated",
        t("The task migrates all databases of {sources}, because the file sets no block-allow-list there.", { sources }),
      ),
    lists.map(([name, list]) => listPicker(form, name, list, lists.length > 1)),
  ];
}
