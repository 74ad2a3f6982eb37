// The dialogs that skip, overwrite or replace the transaction at which a subtask has failed.
import { call, dmctlCommand } from "../api.js";
import { h } from "../dom.js";
import { formatCount } from "../format.js";
import { t } from "../i18n.js";
import { inBackground, store } from "../store.js";
import { andMore, button, errorBox, field, renderAdvice, table } from "./basics.js";
import { confirmAction } from "./dialog.js";

const setBinlogOperator = ({ task, source, place }, op, sqls = []) =>
  call("HandleError", { op, task, sources: [source], binlogPos: place, sqls });

const findRemedy = (finding, name) => finding.remedies.find(({ action }) => action === name);

/** Requests the transaction with its conflicting rows, which findings omit because viewers may not see rows. */
const requestDetails = ({ task, source, place }) =>
  inBackground(async () => {
    const { transactions } = await call("GetFailedTransactions", { task, sources: [source] }, { seconds: 30 });
    return transactions.find(({ position }) => position === place);
  });

function transactionContents(transaction) {
  if (!transaction?.statement && !transaction?.tables.length)
    return h("p.outdated", t("The contents of the transaction are unknown. It may change many rows in several tables."));
  const { statement, tables, omittedTables, countsComplete } = transaction;
  const row = (item) => [item.table, h("code", item.table), ...[item.inserted, item.updated, item.deleted].map(formatCount)];
  const titles = [t("Table"), `#${t("Inserted rows")}`, `#${t("Updated rows")}`, `#${t("Deleted rows")}`];
  return h(
    "div.transaction",
    statement && h("p.cause", statement),
    tables.length > 0 && table(titles, tables.map(row)),
    andMore(omittedTables),
    !countsComplete && h("p.outdated", t("The transaction may contain more changes than are listed here.")),
  );
}

function duplicateRows(duplicate) {
  const { columns, sourceRow, targetRow } = duplicate;
  const line = (name, at) =>
    h(
      "tr",
      { class: sourceRow[at] !== targetRow[at] && "differs" },
      h("th", { scope: "row" }, name),
      [sourceRow, targetRow].map((row) => h("td", h("code", row[at] ?? "?"))),
    );
  const head = h(
    "tr",
    h("td"),
    h("th", { scope: "col" }, t("Row from the source")),
    h("th", { scope: "col" }, t("Row on the target")),
  );
  return h(
    "div",
    h("h3", t("Duplicate key {index} in {table}", duplicate)),
    h("table.sides", h("thead", head), h("tbody", columns.map(line))),
  );
}

function duplicateList({ pending, value, error }) {
  if (pending) return h("p.hint", t("Loading…"));
  if (!value?.duplicates.length) return errorBox(error);
  return h(
    "div.duplicates",
    value.duplicates.map(duplicateRows),
    value.omittedDuplicates > 0 &&
      h("p.outdated", t("At least {n} more rows conflict.", { n: formatCount(value.omittedDuplicates) })),
  );
}

export function confirmSkip(finding) {
  const details = requestDetails(finding);
  const consequence = findRemedy(finding, "replace")
    ? t("The statement will never run on the target. Later row changes may fail unless you apply it manually.")
    : t("Skipping drops the whole transaction, not only the row that failed. These changes will never reach the target:");
  confirmAction({
    title: t("Skip the whole transaction at {place}?", finding),
    danger: true,
    body: () => [
      h("p", consequence),
      findRemedy(finding, "replace") && !finding.transaction?.statement
        ? h("p.cause", finding.cause)
        : transactionContents(finding.transaction),
      duplicateList(details),
      findRemedy(finding, "overwrite") &&
        h(
          "div.alternative",
          h("p", t("To keep the transaction, overwrite the target's row instead.")),
          button(t("Overwrite…"), () => confirmOverwrite(finding)),
        ),
    ],
    commands: () => [findRemedy(finding, "skip").command],
    confirm: t("Skip"),
    run: () => setBinlogOperator(finding, "Skip"),
  });
}

export function confirmOverwrite(finding) {
  const details = requestDetails(finding);
  confirmAction({
    title: t("Overwrite the target's rows?"),
    danger: true,
    body: () => [
      h(
        "p",
        t(
          "Every target row that has the same primary or unique key as a row of this transaction is replaced. Its values are lost, and rows that refer to it are not changed.",
        ),
      ),
      duplicateList(details) || h("p.outdated", t("The conflicting rows could not be read. Check them on the target first.")),
      h("p", t("The whole transaction is applied:")),
      transactionContents(finding.transaction),
    ],
    waiting: () => details.pending,
    commands: () => [findRemedy(finding, "overwrite").command],
    confirm: t("Overwrite"),
    run: () => setBinlogOperator(finding, "Overwrite"),
  });
}

export function confirmReplace(finding) {
  const { task, source, place, transaction } = finding;
  let text = transaction?.statement ?? "";
  const isRejected = () => transaction?.statementRejected && text.trim() === transaction.statement;
  const oninput = (event) => {
    text = event.target.value;
    store.draw();
  };
  confirmAction({
    title: t("Replace the statement at {place}", finding),
    danger: true,
    body: () => [
      h("p.cause", finding.cause),
      h("p", renderAdvice(finding.advice)),
      field(
        t("Statements to run instead (use the source's database and table names)"),
        h("textarea", { value: text, rows: 5, required: true, spellcheck: "false", autofocus: true, oninput }),
      ),
      h("p.hint", t("Separate statements with semicolons.")),
      text === transaction?.statement &&
        text &&
        h(
          "p.outdated",
          isRejected()
            ? t("The statement is unchanged, and the target has rejected it. Edit it first.")
            : t(
                "The statement is unchanged. Replacing it with itself runs it on the target, even if the task stopped to protect data.",
              ),
        ),
    ],
    commands: () => [
      dmctlCommand("binlog", "replace", task, "-s", source, "-b", place, isRejected() ? "STATEMENT" : text.trim()),
    ],
    confirm: t("Replace"),
    run: () => setBinlogOperator(finding, "Replace", [text.trim()]),
  });
}
