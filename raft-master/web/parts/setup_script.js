// Combines the grants and settings that all checks ask for into one script for each server.
import { h } from "../dom.js";
import { t } from "../i18n.js";
import { copyableCommand, heading, saveButton } from "./basics.js";

/** Combines the GRANT statements that have the same object and account, as `dmctl migrate` does. */
function mergeGrants(statements) {
  const scopes = new Map();
  const privileges = new Map();
  const unquoted = (scope) => scope.replace(/[`']/g, "");
  // A server uses only one of the grants on `my_db` and `my\_db`, so each needs the privileges of both.
  const unescaped = (scope) => unquoted(scope).replaceAll("\\_", "_");
  for (const statement of statements) {
    const [, list = "", scope] = /^GRANT (?:(.*?)(?= ON ))?(.*)$/s.exec(statement);
    // The commas of a column list do not separate privileges.
    const names = list.includes("(") ? [list] : list.split(", ");
    if (!scopes.has(unquoted(scope))) scopes.set(unquoted(scope), scope);
    privileges.set(unescaped(scope), new Set([...(privileges.get(unescaped(scope)) ?? []), ...names]));
  }
  return [...scopes.values()].map((scope) => `GRANT ${[...privileges.get(unescaped(scope))].join(", ")}${scope}`);
}

/** A script may be run without being read, so it must not create an account whose password is the placeholder. */
function toScriptLine(statement) {
  if (!statement.includes("'<password>'")) return `${statement};`;
  return `${t("Fill in the password, and remove the dashes:")}\n${statement};`.replace(/^/gm, "-- ");
}

/** Returns the lines for one server. The manual steps come first, because a restart would undo SET GLOBAL. */
function serverScript(problems, onTarget) {
  const entries = problems.flatMap(({ grants, script }) => [...grants, ...script]).filter((entry) => entry.onTarget === onTarget);
  const kindOf = (line) => (line.startsWith("--") ? "steps" : line.startsWith("GRANT ") ? "grants" : "others");
  const { steps = [], others = [], grants = [] } = Object.groupBy(new Set(entries.map(({ statement }) => statement)), kindOf);
  const statements = [...others, ...mergeGrants(grants)].map(toScriptLine);
  const needsUtf8 = statements.some((line) => /\P{ASCII}/u.test(line) && !line.startsWith("--"));
  return [...steps, ...(needsUtf8 ? ["SET NAMES utf8mb4;"] : []), ...statements];
}

/**
 * Renders the scripts that solve the `problems` of a check. Each server has its own, because the source's account must
 * not get the target's write privileges from a file that is run as a whole.
 */
export function setupScript(problems) {
  const scripts = [
    { side: "source", title: t("Run as an administrator on the source:"), lines: serverScript(problems, false) },
    { side: "target", title: t("Run as an administrator on the target:"), lines: serverScript(problems, true) },
  ].filter(({ lines }) => lines.length > 0);

  return scripts.map(({ side, title, lines }) => {
    const text = lines.join("\n");
    const saved = `-- ${title}\n${text}`;
    return h(
      `div.script.on-${side}`,
      heading("h3", title, saveButton(`${side}.sql`, saved)),
      h("div.sql", copyableCommand(text)),
    );
  });
}
