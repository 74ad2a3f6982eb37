// The results of the pre-check, and the target table of each source table.
import { h } from "../dom.js";
import { t } from "../i18n.js";
import { findKeyLine } from "../yaml_lines.js";
import { andMore, badge, emptyState, renderAdvice, table } from "./basics.js";
import { sqlBlock } from "./cutover_status.js";
import { checkMessage, shortenLists } from "./long_lists.js";
import { setupScript } from "./setup_script.js";

const MAX_ROWS = 300;
const QUERY_FAILED = 10005;

export const checkProblems = (inspection) => (inspection?.lines ?? []).filter((line) => line.state !== "success");

/** The checklist of the switch, which the pre-check can include, does not keep a task from starting. */
export const concernsSwitch = ({ name }) => name.startsWith("cutover_");

/** Rewrites the problems that name a key of the file, for a user who sees the form. */
export function inFormTerms(inspection) {
  const gtid = {
    message: t("The source does not use GTIDs."),
    instruction: t("Set “Use GTIDs” of the source to Off, or set gtid_mode=ON on the server."),
  };
  const rewrite = (line) => (line.name === "gtid_mode" && line.state === "failure" ? { ...line, ...gtid } : line);
  return inspection && { ...inspection, lines: inspection.lines.map(rewrite) };
}

/** Renders a problem without its grants, which `setupScript` collects. */
export function checkLine({ name, state, message, instruction, grants, conversion }) {
  const failed = state === "failure";
  const advice = instruction.replace(`"${grants.map(({ statement }) => statement).join("; ")};"`, "`GRANT …`");
  return h(
    `div.check.${failed ? "bad" : "warn"}`,
    badge(failed ? "bad" : "warn", failed ? t("Failed") : t("Warning")),
    h(
      "div",
      h("div", checkMessage({ name, message })),
      advice && h("p.hint", renderAdvice(advice)),
      conversion.length > 0 && [h("p.hint", t("This SQL blocks writes to each table on the source:")), sqlBlock(conversion)],
    ),
  );
}

/** Separates the problems that `grants` solve from the `others`. Queries fail while the target's account lacks privileges. */
export function splitByGrants(problems) {
  const targetLacksGrants = problems.some(({ name, grants }) => name === "target_privilege" && grants.length > 0);
  const needsGrants = ({ grants, code }) => grants.length > 0 || (targetLacksGrants && code === QUERY_FAILED);
  return { grants: problems.filter(needsGrants), others: problems.filter((line) => !needsGrants(line)) };
}

/** Renders the script and the `problems`. Nearly every check fails for a new account, so those that need only grants are folded. */
export function problemList(problems, renderProblem = (line) => h("li", checkLine(line))) {
  const { grants: lacksGrants, others } = splitByGrants(problems);
  return [
    setupScript(problems),
    lacksGrants.length > 0 &&
      h(
        "details.folded",
        h("summary", t("Checks that need these grants: {n}", { n: lacksGrants.length })),
        h("ul.checks", lacksGrants.map(renderProblem)),
      ),
    h("ul.checks", others.map(renderProblem)),
  ];
}

export const canStart = ({ lines }) => lines.every((line) => line.state !== "failure" || concernsSwitch(line));

function verdict(inspection) {
  if (inspection.result) return badge("ok", t("The task can start"));
  if (canStart(inspection)) return badge("warn", t("The task can start, but its switch would be blocked"));
  return badge("bad", t("The task cannot start"));
}

/** Renders each pre-check problem below the line of `file` that it concerns. Clicking that line calls `jump(index)`. */
export function checkList(inspection, file, jump) {
  const lines = file.split("\n");
  const entry = (line) => {
    const at = concernsSwitch(line) ? -1 : findKeyLine(lines, line.setting);
    const setting = () =>
      h("button.setting", { type: "button", onclick: () => jump(at) }, h("span.hint", at + 1), h("code", lines[at].trim()));
    return h("li", at >= 0 && setting(), checkLine(line));
  };
  const found = checkProblems(inspection);
  const passed = new Set(inspection.lines.map((line) => line.name));
  for (const line of found) passed.delete(line.name);
  return [
    h("p.verdict", verdict(inspection)),
    problemList(found, entry),
    h("div.hint", t("Passed:"), " ", shortenLists([...passed].sort().join(", ") || "–")),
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
