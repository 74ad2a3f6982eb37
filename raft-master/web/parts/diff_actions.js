// The dialogs that start and stop a diff or a repair.
import { call, dmctlCommand } from "../api.js";
import { h } from "../dom.js";
import { formatCount } from "../format.js";
import { t } from "../i18n.js";
import { store } from "../store.js";
import { andMore, field, table } from "./basics.js";
import { confirmAction } from "./dialog.js";
import { differingRows, sumOf } from "./diff_tables.js";

const MAX_LISTED_TABLES = 8;
/** The masters accept no more names, so a larger repair uses the selection of the comparison. */
const MAX_NAMED_TABLES = 1000;

const listFlag = (flag, names) => (names.length ? [flag, names.join(",")] : []);

export function confirmStartDiff(task) {
  let tables = [];
  const oninput = (event) => {
    const names = event.target.value.split(",");
    tables = names.map((name) => name.trim()).filter(Boolean);
    store.draw();
  };
  confirmAction({
    title: t("Compare all rows of {task}", { task }),
    body: () => [
      h("p", t("Reads every row on the source and the target, within the rate limit of the load. No row is changed.")),
      field(t("Tables (default: all)"), h("input", { placeholder: "db.table, db.*", spellcheck: "false", oninput })),
    ],
    commands: () => [dmctlCommand("diff", task, listFlag("--tables", tables))],
    confirm: t("Start"),
    run: () => call("OperateDiff", { op: "DIFF_OP_START", task, tables }),
  });
}

export function confirmStopDiff(task) {
  confirmAction({
    title: t("Stop the diff of {task}?", { task }),
    body: () => h("p", t("The next diff starts from the beginning. Rows that have been repaired stay repaired.")),
    commands: () => [dmctlCommand("diff", task, "--stop")],
    confirm: t("Stop diff"),
    run: () => call("OperateDiff", { op: "DIFF_OP_STOP", task }),
  });
}

/** Offers to repair the tables in which the finished `diff` found differing rows. No `sources` means all. */
export function confirmRepair(task, sources, diff) {
  // Deletions come first, because the source has no copy of those rows.
  const differing = diff.tables.filter(differingRows).sort((a, b) => b.extra - a.extra);
  const tables = differing.length > MAX_NAMED_TABLES ? diff.selected_tables : differing.map((item) => item.table);
  const counts = (items) => ["missing", "different", "extra"].map((name) => formatCount(sumOf(items, name)));
  const [inserts, updates, deletes] = counts(differing);
  const rows = differing.slice(0, MAX_LISTED_TABLES).map((item) => [item.table, h("code", item.table), ...counts([item])]);
  confirmAction({
    title: t("Repair the target of {task}?", { task }),
    danger: true,
    body: () => [
      h("strong", t("Rows to insert: {inserts}, to update: {updates}, to delete: {deletes}.", { inserts, updates, deletes })),
      table([t("Table"), `#${t("Insert")}`, `#${t("Update")}`, `#${t("Delete")}`], rows),
      andMore(differing.length - rows.length),
      h("p", t("The repair compares these tables again and changes the rows that differ at that time. It cannot be undone.")),
    ],
    commands: () => [dmctlCommand("diff", task, listFlag("-s", sources), listFlag("--tables", diff.selected_tables), "--repair")],
    confirm: t("Repair"),
    run: () => call("OperateDiff", { op: "DIFF_OP_START", mode: "DIFF_REPAIR", task, sources, tables }),
  });
}
