// Small components that all views use.
import { advisedStatements, CODE_SPAN, translateAdvice } from "../advice.js";
import { h } from "../dom.js";
import { formatCount, formatError } from "../format.js";
import { t } from "../i18n.js";
import { hasRole, notify } from "../store.js";

export const taskHref = (name) => `#/tasks/${encodeURIComponent(name)}`;
export const tablesHref = (name) => `${taskHref(name)}/tables`;
export const verificationHref = (name) => `${taskHref(name)}/verification`;
export const cutoverHref = (name) => `${taskHref(name)}/cutover`;
export const taskLink = (name) => h("a", { href: taskHref(name) }, name);

/** Renders a coloured label. `tone` is ok, info, warn, bad or idle. */
export const badge = (tone, text) => h(`span.badge.${tone}`, text);

/** Renders a button, or nothing if the user lacks `role`. */
export function button(text, onclick, { role = "operator", style = "", ...props } = {}) {
  return hasRole(role) && h("button", { type: "button", class: style, onclick, ...props }, text);
}

export const heading = (level, text, ...actions) => h("div.heading", h(level, text), h("div.actions", actions));

export const emptyState = (text) => h("p.empty", text);

/** Renders the number of items that a list omits, if any. */
export const andMore = (n) => n > 0 && h("p.hint", t("and {n} more", { n: formatCount(n) }));

/** Renders the statements in `text`, and its parts between backticks, as code. */
export const renderInlineCode = (text) =>
  text.split(new RegExp(`(${CODE_SPAN.source})`)).map((part, at) => (at % 2 ? h("code", part.slice(1, -1)) : part));

/** Renders the advice of a master or a worker in the current language. */
export const renderAdvice = (text) => renderInlineCode(translateAdvice(text));

export const copyableStatements = (advice) => advisedStatements(advice).map(copyableCommand);

export const errorBox = (error) => error && h("p.error", { role: "alert" }, formatError(error.message));

/**
 * Renders `rows` of the form `[key, ...cells]`. A title that starts with "#" marks a numeric column. In place of its title,
 * a sortable column has `{ title, sort, sorted }`, where `sorted` is "ascending", "descending" or false.
 */
export function table(titles, rows) {
  const columns = titles
    .map((title) => (typeof title === "string" ? { title } : title))
    .map((column) => ({ ...column, title: column.title.replace(/^#/, ""), class: column.title[0] === "#" && "number" }));
  const cell = (content, at) => h("td", { "data-title": columns[at].title, class: columns[at].class }, h("div", [content]));
  const label = ({ title, sort }) => (sort ? h("button.sort", { type: "button", onclick: sort }, title) : title);
  const title = (column) =>
    column.title ? h("th", { scope: "col", class: column.class, "aria-sort": column.sorted }, label(column)) : h("td");
  const body = rows.map(([key, ...cells]) => h("tr", { key }, cells.map(cell)));
  return h("div.table", h("table", h("thead", h("tr", columns.map(title))), h("tbody", body)));
}

/** Renders the buttons that turn the pages of a list. The first `page` is 0. */
export function pager(page, pages, turnTo) {
  const turn = (text, other) => button(text, () => turnTo(other), { role: "viewer", disabled: other < 0 || other >= pages });
  const position = t("Page {n} of {all}", { n: formatCount(page + 1), all: formatCount(pages) });
  return h("div.actions.pager", h("span.hint", position), turn(t("Previous"), page - 1), turn(t("Next"), page + 1));
}

/** Renders `[name, value]` pairs, and skips falsy entries. */
export const definitionList = (...pairs) =>
  h(
    "dl.facts",
    pairs.filter(Boolean).map(([name, value]) => h("div", h("dt", name), h("dd", [value]))),
  );

/** Renders a command with a button that copies it. */
export function copyableCommand(text) {
  const copy = async (event) => {
    getSelection().selectAllChildren(event.currentTarget.previousSibling);
    // Without TLS a page has no `navigator.clipboard`.
    if (navigator.clipboard) await navigator.clipboard.writeText(text);
    else if (!document.execCommand("copy")) return;
    notify(t("Copied."));
  };
  return h("div.command", h("code", text), h("button.quiet", { type: "button", onclick: copy }, t("Copy")));
}

/** Renders a button that saves `text` as a file. */
export function saveButton(fileName, text) {
  const save = () => {
    const href = URL.createObjectURL(new Blob([`${text}\n`], { type: "application/sql" }));
    Object.assign(document.createElement("a"), { href, download: fileName }).click();
    URL.revokeObjectURL(href);
  };
  return h("button", { type: "button", onclick: save }, t("Save as a file"));
}

/** Renders a tab bar for `choices` of the form `[value, text]`. */
export function tabs(label, choices, chosen, choose) {
  const tab = ([value, text]) =>
    h("button", { type: "button", "aria-pressed": String(value === chosen), onclick: () => choose(value) }, text);
  return h("div.tabs", { role: "group", "aria-label": label }, choices.map(tab));
}

export const progressBar = (label, fraction, tone = "") =>
  h("progress", { class: tone, max: 1, value: fraction, "aria-label": label });

export const field = (label, control) => h("label.field", h("span", label), control);

export const select = (choices, value, choose, props) =>
  h(
    "select",
    { value, onchange: (event) => choose(event.target.value), ...props },
    choices.map(([value, text]) => h("option", { value }, text)),
  );
