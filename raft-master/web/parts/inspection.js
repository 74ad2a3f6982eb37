// The results of the pre-check, and the target table of each source table.
import { h } from "../dom.js";
import { t } from "../i18n.js";
import { findKeyLine } from "../yaml_lines.js";
import { andMore, badge, copyableCommand, emptyState, renderAdvice, table } from "./basics.js";

const MAX_ROWS = 300;

export const checkProblems = (inspection) => (inspection?.lines ?? []).filter((line) => line.state !== "success");

/** Renders the advice of a check, with the missing grants in a block that can be copied. */
function checkAdvice({ instruction, grants }) {
  const block = (onTarget) => {
    const statements = grants.filter((grant) => grant.onTarget === onTarget).map(({ statement }) => `${statement};`);
    const title = onTarget ? t("On the target:") : t("On the source:");
    return statements.length > 0 && h("div.sql", h("p.hint", title), copyableCommand(statements.join("\n")));
  };
  const shortened = instruction.replace(`"${grants.map(({ statement }) => statement).join("; ")};"`, "`GRANT …`");
  return [instruction && h("p.hint", renderAdvice(shortened)), block(false), block(true)];
}

export function checkLine(line) {
  const failed = line.state === "failure";
  return h(
    `div.check.${failed ? "bad" : "warn"}`,
    badge(failed ? "bad" : "warn", failed ? t("Failed") : t("Warning")),
    h("div", h("p", line.message), checkAdvice(line)),
  );
}

/** Renders each pre-check problem below the line of `file` that it concerns. Clicking that line calls `jump(index)`. */
export function checkList(inspection, file, jump) {
  const lines = file.split("\n");
  const entry = (line) => {
    const at = findKeyLine(lines, line.setting);
    const setting = () =>
      h("button.setting", { type: "button", onclick: () => jump(at) }, h("span.hint", at + 1), h("code", lines[at].trim()));
    return h("li", at >= 0 && setting(), checkLine(line));
  };
  const found = checkProblems(inspection);
  const passed = new Set(inspection.lines.map((line) => line.name));
  for (const line of found) passed.delete(line.name);
  return [
    h("p.verdict", inspection.result ? badge("ok", t("The task can start")) : badge("bad", t("The task cannot start"))),
    h("ul.checks", found.map(entry)),
    h("p.hint", t("Passed:"), " ", [...passed].sort().join(", ") || "–"),
  ];
}

export function routePreview(inspection, filter, setFilter) {
  const unusedRules = checkProblems(inspection).filter((line) => line.name === "rules");
  const name = (schema, tableName) => h("code", h("span.hint", `${schema}.`), tableName);
  const matches = (route) => Object.values(route).join(".").toLowerCase().includes(filter.toLowerCase());
  const routes = inspection.tables.filter(matches);
  const row = (route) => [
    JSON.stringify(route),
    route.source,
    name(route.schema, route.table),
    name(route.targetSchema, route.targetTable),
  ];
  const more = Math.max(0, routes.length - MAX_ROWS) + inspection.tablesLeftOut;
  const search = { type: "search", value: filter, placeholder: t("Filter"), "aria-label": t("Filter") };
  return [
    h("div", unusedRules.length > 0 && [h("h3", t("Rules that match nothing")), unusedRules.map(checkLine)]),
    h("input", { ...search, oninput: (event) => setFilter(event.target.value) }),
    routes.length
      ? table([t("Source"), t("Source table"), t("Target table")], routes.slice(0, MAX_ROWS).map(row))
      : emptyState(t("No tables.")),
    andMore(more),
  ];
}
