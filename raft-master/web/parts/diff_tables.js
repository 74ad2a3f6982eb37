// The tables of a diff, and the differences of the selected one.
import { h } from "../dom.js";
import { formatCount } from "../format.js";
import { t } from "../i18n.js";
import { hasRole, store } from "../store.js";
import { andMore, badge, button, emptyState, heading, pager, progressBar, select, table } from "./basics.js";
import { sampleRow } from "./diff_values.js";

const PAGE_SIZE = 10;
const MAX_SAMPLES = 30;
/** The states in the order in which tables are listed. */
const STATES = {
  DIFF_TABLE_RUNNING: ["info", () => t("Running")],
  DIFF_TABLE_DIFFERENT: ["bad", () => t("Different")],
  DIFF_TABLE_NOT_COMPARED: ["warn", () => t("Not compared")],
  DIFF_TABLE_PENDING: ["idle", () => t("Pending")],
  DIFF_TABLE_EQUAL: ["ok", () => t("Equal")],
};
const ORDER = Object.keys(STATES);

export const sumOf = (items, field) => items.reduce((sum, item) => sum + item[field], 0);
export const differingRows = (item) => item.missing + item.extra + item.different;
/** Returns the progress of unfinished work. The estimate may be too low, so the result stays below 1. */
export const fractionRead = (items) => Math.min(0.99, sumOf(items, "rows") / Math.max(sumOf(items, "estimated_rows"), 1));

/** Sorts the tables that need attention first. */
export const sortTables = (tables) =>
  tables.toSorted(
    (a, b) =>
      ORDER.indexOf(a.state) - ORDER.indexOf(b.state) || differingRows(b) - differingRows(a) || b.notes.length - a.notes.length,
  );

const tableBadge = ({ state }) => badge(STATES[state][0], STATES[state][1]());
const hasDetails = (item) =>
  Boolean(differingRows(item) || item.reason || item.definition_differences.length || item.notes.length);

function tableDetails(item) {
  const samples = differingRows(item) ? item.samples.toSorted((a, b) => a.kind.localeCompare(b.kind)).slice(0, MAX_SAMPLES) : [];
  const remarks = (title, texts) => texts.length > 0 && h("div.remarks", h("h3", title), h("p.cause", texts.join("\n")));
  const isRouted = item.source_tables.some((name) => name !== item.table);
  return h(
    "section.card.diff-details",
    { tabindex: -1 },
    heading("h2", h("code", item.table), tableBadge(item)),
    isRouted && remarks(t("Source tables"), [item.source_tables.join(", ")]),
    item.reason && h("p.outdated", item.reason),
    remarks(t("Definition differences (a repair does not change them)"), item.definition_differences),
    remarks(t("Notes"), item.notes),
    h("div", samples.map(sampleRow)),
    samples.length > 0 && andMore(differingRows(item) - sumOf(samples, "count")),
    differingRows(item) > 0 && !hasRole("operator") && h("p.hint", t("Viewing rows requires the operator role.")),
  );
}

/** Creates the table browser, which keeps its filter and page. Returns the function that renders sorted tables. */
export function diffTableBrowser() {
  const view = { filter: "", state: "", page: 0, selected: null };
  const update = (change) => {
    Object.assign(view, change);
    store.draw();
  };
  const matches = (item) =>
    (!view.state || item.state === view.state) &&
    (!view.filter || [item.table, ...item.source_tables].some((name) => name.toLowerCase().includes(view.filter)));

  function filters() {
    const oninput = (event) => update({ filter: event.target.value.trim().toLowerCase(), page: 0 });
    const choices = [["", t("All states")], ...ORDER.map((state) => [state, STATES[state][1]()])];
    return [
      h("input", { type: "search", placeholder: t("Filter"), "aria-label": t("Filter"), value: view.filter, oninput }),
      select(choices, view.state, (state) => update({ state, page: 0 }), { "aria-label": t("State") }),
    ];
  }

  function row(item, selected) {
    const open = () => {
      update({ selected: item.table });
      document.querySelector(".diff-details").focus();
    };
    const name = h("code", item.table);
    const counts = [item.missing, item.extra, item.different, item.not_compared, item.repaired];
    return [
      item.table,
      hasDetails(item) ? button(name, open, { role: "viewer", style: "link", "aria-pressed": String(item === selected) }) : name,
      h("span.trend", tableBadge(item), item.state === "DIFF_TABLE_RUNNING" && progressBar(item.table, fractionRead([item]))),
      formatCount(item.rows),
      ...counts.map((n) => (n ? formatCount(n) : h("span.hint.zero", 0))),
    ];
  }

  return (tables) => {
    const matching = tables.filter(matches);
    const pages = Math.max(1, Math.ceil(matching.length / PAGE_SIZE));
    view.page = Math.min(view.page, pages - 1);
    const shown = matching.slice(view.page * PAGE_SIZE, (view.page + 1) * PAGE_SIZE);
    const selected = matching.find((item) => item.table === view.selected && hasDetails(item)) ?? shown.find(hasDetails);
    const numbers = [t("Rows"), t("Missing"), t("Extra"), t("Different"), t("Not compared"), t("Repaired")];
    const titles = [t("Table"), t("State"), ...numbers.map((title) => `#${title}`)];
    const rows = shown.map((item) => row(item, selected));
    return [
      h(
        "section.card.diff-tables",
        heading("h2", t("Result by table"), filters()),
        rows.length ? table(titles, rows) : emptyState(t("No table matches the filter.")),
        pages > 1 && pager(view.page, pages, (page) => update({ page })),
      ),
      selected && tableDetails(selected),
    ];
  };
}
