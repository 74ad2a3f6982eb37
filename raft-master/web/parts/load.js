// Progress of a full load, and its speed limit.
import { call, dmctl } from "../api.js";
import { h } from "../dom.js";
import { bytes, count, duration } from "../format.js";
import { t } from "../i18n.js";
import { may, store } from "../store.js";
import { andMore, bar, facts, table } from "./basics.js";
import { perform } from "./dialog.js";

/** Rows a second at each stop of the slider; 0 is no limit. */
const LIMITS = [100, 200, 500, 1e3, 2e3, 5e3, 1e4, 2e4, 5e4, 1e5, 2e5, 5e5, 1e6, 0];
const MAX_TABLES = 50;
/** Arrow keys pass several stops, and only the last is meant. */
const SETTLE_MS = 700;
/** The slider that is being moved. */
let moved = null;

export const share = (load) => Number.parseFloat(load.progress) / 100;
export const timeLeft = (subtask) =>
  subtask.state === "Loading" && subtask.load.etaSeconds ? duration(subtask.load.etaSeconds) : "–";

function slider({ task, source, rowsLimit, bytesLimit }) {
  const key = JSON.stringify([task, source]);
  const rows = moved?.key === key ? moved.rows : rowsLimit;
  const text = rows ? t("{n} rows/s", { n: count(rows) }) : t("no limit");
  const stop = LIMITS.findIndex((limit) => !limit || (rows && limit >= rows));
  const oninput = (event) => {
    clearTimeout(moved?.timer);
    moved = { key, rows: LIMITS[event.target.value] };
    store.draw();
  };
  const apply = async (move) => {
    const request = { task, sources: [source], rowsPerSecond: move.rows, bytesPerSecond: bytesLimit };
    await perform({
      title: t("Speed limit"),
      commands: () => [dmctl("limit-load", task, "-s", source, "--rows", move.rows, "--bytes", bytesLimit)],
      run: () => call("LimitLoad", request),
    });
    if (moved === move) moved = null;
  };
  const onchange = () => {
    if (moved) moved.timer = setTimeout(apply, SETTLE_MS, moved);
  };
  const range = { type: "range", min: 0, max: LIMITS.length - 1, value: stop, "aria-valuetext": text };
  return h(
    "label.slider",
    h("span", t("Speed limit")),
    may("operator") && h("input", { ...range, oninput, onchange }),
    h("output", text, bytesLimit > 0 && `, ${bytes(bytesLimit)}/s`),
  );
}

function tableRow(of) {
  const done = of.finished ? 1 : Math.min(0.999, of.rowsDone / Math.max(of.rowsTotal, 1));
  const rows = of.finished ? count(of.rowsDone) : `${count(of.rowsDone)} / ~${count(of.rowsTotal)}`;
  const left = of.finished ? t("Finished") : of.etaSeconds ? duration(of.etaSeconds) : "–";
  return [of.table, h("code", of.table), bar(of.table, done, of.finished && "ok"), rows, left];
}

export function load(subtask) {
  const { tables, progress, finishedBytes } = subtask.load;
  const rank = (of) => (of.finished ? 2 : of.rowsDone ? 0 : 1);
  const shown = [...tables].sort((a, b) => rank(a) - rank(b)).slice(0, MAX_TABLES);
  return h(
    "div.load",
    h("h3", t("Full load")),
    bar(t("Full load"), share(subtask.load)),
    facts(
      [t("Progress"), progress],
      [t("Time left"), timeLeft(subtask)],
      [t("Tables"), `${count(tables.filter((of) => of.finished).length)} / ${count(tables.length)}`],
      [t("Copied"), bytes(finishedBytes)],
    ),
    subtask.state !== "Done" && slider(subtask),
    table([t("Table"), t("Progress"), `#${t("Rows")}`, `#${t("Time left")}`], shown.map(tableRow)),
    andMore(tables.length - shown.length),
  );
}
