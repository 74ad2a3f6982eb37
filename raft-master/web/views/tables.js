// The tables of a task. The leader sorts them and returns one page, because a task can have thousands.
import { call } from "../api.js";
import { h } from "../dom.js";
import { formatCount, formatDateTime } from "../format.js";
import { t } from "../i18n.js";
import { badge, emptyState, errorBox, heading, pager, progressBar, table, tablesHref } from "../parts/basics.js";
import { taskHeader } from "../parts/task_header.js";
import { store } from "../store.js";

const PAGE_SIZE = 50;
const MAX_SOURCE_ERRORS = 5;

const STAGES = {
  TABLE_STAGE_UNKNOWN: ["idle", () => t("Unknown")],
  TABLE_DIFFERENT: ["bad", () => t("Different")],
  TABLE_OUTDATED: ["warn", () => t("Outdated")],
  TABLE_HEALING: ["info", () => t("Comparing")],
  TABLE_NOT_COMPARED: ["warn", () => t("Not compared")],
  TABLE_COPYING: ["info", () => t("Copying")],
  TABLE_WAITING: ["idle", () => t("Waiting")],
  TABLE_UNVERIFIED: ["idle", () => t("Never verified")],
  TABLE_ACKNOWLEDGED: ["warn", () => t("Difference accepted")],
  TABLE_VERIFIED: ["ok", () => t("Verified")],
};

/** The columns in their order. The first click on a column of counts shows the largest. */
const COLUMNS = [
  { order: "TABLES_BY_NAME", title: () => t("Table") },
  { order: "TABLES_BY_STAGE", title: () => t("State") },
  { order: "TABLES_BY_ROWS_COPIED", title: () => t("Rows copied"), isCount: true },
  { order: "TABLES_BY_CHANGES", title: () => t("Changes applied"), isCount: true },
  { order: "TABLES_BY_VERIFIED_AT", title: () => t("Last verified") },
];

const nothing = () => h("span.hint.zero", "–");

function copiedRows({ table: name, rows_copied: copied, estimated_rows: estimated }) {
  if (copied === undefined) return nothing();
  if (estimated === undefined) return formatCount(copied);
  const fraction = Math.min(0.999, copied / Math.max(estimated, 1));
  return h("span.trend", progressBar(name, fraction), `${formatCount(copied)} / ~${formatCount(estimated)}`);
}

function appliedChanges({ inserts, updates, deletes }) {
  const total = inserts + updates + deletes;
  if (!total) return h("span.hint.zero", 0);
  const counts = { inserts: formatCount(inserts), updates: formatCount(updates), deletes: formatCount(deletes) };
  return [formatCount(total), h("div.hint.detail", t("{inserts} inserted, {updates} updated, {deletes} deleted", counts))];
}

function tableRow(status, showsSource) {
  const [tone, text] = STAGES[status.stage] ?? STAGES.TABLE_STAGE_UNKNOWN;
  return [
    JSON.stringify([status.source, status.table]),
    [h("code", status.table), showsSource && h("div.hint.detail", status.source)],
    [badge(tone, text()), status.reason && h("div.hint.detail", status.reason)],
    copiedRows(status),
    appliedChanges(status),
    status.verified_at_ms ? formatDateTime(status.verified_at_ms) : nothing(),
  ];
}

function sourceNotes(sources) {
  const failed = sources.filter(({ error }) => error).slice(0, MAX_SOURCE_ERRORS);
  return failed.map((source) => h("p.outdated", t("The tables of source {source} are missing: {error}.", source)));
}

function countingNote(sources) {
  const since = Math.max(0, ...sources.map(({ counted_since_ms }) => counted_since_ms));
  return since > 0 && h("p.hint", t("Changes are counted since {time}.", { time: formatDateTime(since) }));
}

export function tablesView(task) {
  let query = { filter: "", order: "TABLES_BY_STAGE", descending: false, offset: 0 };
  let response = null;
  let error = null;
  let isFetching = false;

  /** Fetches the page of `query`. Only one request runs at a time, so a query that has changed meanwhile is sent next. */
  async function fetchPage() {
    if (isFetching) return;
    const requested = query;
    isFetching = true;
    try {
      response = await call("ListTables", { task, ...requested, limit: PAGE_SIZE });
      error = null;
    } catch (failure) {
      error = failure;
    }
    isFetching = false;

    if (query !== requested) return fetchPage();
    // Tables have been dropped, and this page no longer exists.
    if (!error && !response.tables.length && query.offset > 0) return change({});
    store.draw();
  }

  function change(values) {
    query = { ...query, offset: 0, ...values };
    store.draw();
    fetchPage();
  }

  function sortableTitle({ order, title, isCount = false }) {
    const isCurrent = order === query.order;
    return {
      title: `${isCount ? "#" : ""}${title()}`,
      sorted: isCurrent && (query.descending ? "descending" : "ascending"),
      sort: () => change({ order, descending: isCurrent ? !query.descending : isCount }),
    };
  }

  function content() {
    const { tables, matching, total, sources } = response;
    const rows = tables.map((status) => tableRow(status, sources.length > 1));
    const pages = Math.ceil(matching / PAGE_SIZE);
    return [
      h("div", sourceNotes(sources)),
      rows.length
        ? table(COLUMNS.map(sortableTitle), rows)
        : emptyState(total ? t("No table matches the filter.") : t("No tables.")),
      pages > 1 && pager(query.offset / PAGE_SIZE, pages, (page) => change({ offset: page * PAGE_SIZE })),
      countingNote(sources),
    ];
  }

  function draw() {
    const oninput = (event) => change({ filter: event.target.value.trim() });
    const title = response ? t("Tables: {n}", { n: formatCount(response.total) }) : t("Tables");
    return [
      taskHeader(task, tablesHref),
      h(
        "section.card.task-tables",
        heading("h2", title, h("input", { type: "search", placeholder: t("Filter"), "aria-label": t("Filter"), oninput })),
        errorBox(error),
        response ? content() : !error && emptyState(t("Loading…")),
      ),
    ];
  }

  function load() {
    // This is not awaited, because a slow worker must not make the entire page stale.
    if (!document.hidden) fetchPage();
  }

  return { section: "", title: () => `${task} · ${t("Tables")}`, draw, load };
}
