// The progress of a full load, and its rate limit.
import { call, dmctlCommand } from "../api.js";
import { h } from "../dom.js";
import { formatBytes, formatCount, formatDuration } from "../format.js";
import { t } from "../i18n.js";
import { hasRole, store } from "../store.js";
import { andMore, definitionList, field, progressBar, table } from "./basics.js";
import { confirmAction, performAction } from "./dialog.js";

/** The rows per second at each step of the slider; 0 means no limit. */
const LIMITS = [100, 200, 500, 1e3, 2e3, 5e3, 1e4, 2e4, 5e4, 1e5, 2e5, 5e5, 1e6, 0];
const MAX_TABLES = 50;
/** Arrow keys pass through several steps, and only the last one should be applied. */
const DEBOUNCE_MS = 700;
/** The slider value that has not been applied yet. */
let pendingLimit = null;

export const loadFraction = (load) => Number.parseFloat(load.progress) / 100;
export const timeLeft = (subtask) =>
  subtask.state === "Loading" && subtask.load.etaSeconds ? formatDuration(subtask.load.etaSeconds) : "–";

function rateLimitSlider({ task, source, rowsLimit, bytesLimit }) {
  const key = JSON.stringify([task, source]);
  const rows = pendingLimit?.key === key ? pendingLimit.rows : rowsLimit;
  const text = rows ? t("{n} rows/s", { n: formatCount(rows) }) : t("no limit");
  const stop = LIMITS.findIndex((limit) => !limit || (rows && limit >= rows));
  const oninput = (event) => {
    clearTimeout(pendingLimit?.timer);
    pendingLimit = { key, rows: LIMITS[event.target.value] };
    store.draw();
  };
  const apply = async (change) => {
    const request = { task, sources: [source], rowsPerSecond: change.rows, bytesPerSecond: bytesLimit };
    await performAction({
      title: t("Rate limit"),
      commands: () => [dmctlCommand("limit-load", task, "-s", source, "--rows", change.rows, "--bytes", bytesLimit)],
      run: () => call("LimitLoad", request),
    });
    if (pendingLimit === change) pendingLimit = null;
  };
  const onchange = () => {
    if (pendingLimit) pendingLimit.timer = setTimeout(apply, DEBOUNCE_MS, pendingLimit);
  };
  const range = { type: "range", min: 0, max: LIMITS.length - 1, value: stop, "aria-valuetext": text };
  return h(
    "label.slider",
    h("span", t("Rate limit")),
    hasRole("operator") && h("input", { ...range, oninput, onchange }),
    h("output", text, bytesLimit > 0 && `, ${formatBytes(bytesLimit)}/s`),
  );
}

function tableRow(status) {
  const done = status.finished ? 1 : Math.min(0.999, status.rowsDone / Math.max(status.rowsTotal, 1));
  const rows = status.finished
    ? formatCount(status.rowsDone)
    : `${formatCount(status.rowsDone)} / ~${formatCount(status.rowsTotal)}`;
  const left = status.finished ? t("Finished") : status.etaSeconds ? formatDuration(status.etaSeconds) : "–";
  return [status.table, h("code", status.table), progressBar(status.table, done, status.finished && "ok"), rows, left];
}

export function loadProgress(subtask) {
  const { tables, progress, finishedBytes, throttled, slowLink } = subtask.load;
  const rank = (status) => (status.finished ? 2 : status.rowsDone ? 0 : 1);
  const shown = [...tables].sort((a, b) => rank(a) - rank(b)).slice(0, MAX_TABLES);
  return h(
    "div.load",
    h("h3", t("Full load")),
    progressBar(t("Full load"), loadFraction(subtask.load)),
    definitionList(
      [t("Progress"), progress],
      [t("Time left"), timeLeft(subtask)],
      [t("Tables"), `${formatCount(tables.filter((status) => status.finished).length)} / ${formatCount(tables.length)}`],
      [t("Copied"), formatBytes(finishedBytes)],
      [t("Throttled"), throttled || "–"],
    ),
    slowLink && h("p", slowLink),
    subtask.state !== "Done" && rateLimitSlider(subtask),
    table([t("Table"), t("Progress"), `#${t("Rows")}`, `#${t("Time left")}`], shown.map(tableRow)),
    andMore(tables.length - shown.length),
  );
}

/** Asks for tables, and then shows all that a reload would empty, because foreign keys can add others. */
export function chooseReload(task) {
  let tables = [];
  let emptied = [];
  const oninput = (event) => {
    const names = event.target.value.split(",");
    tables = names.map((name) => name.trim()).filter(Boolean);
    store.draw();
  };
  const title = t("Reload tables of {task}", { task });
  const commands = () => [dmctlCommand("reload", task, "--tables", tables.join(","))];
  confirmAction({
    title,
    body: () => [
      h("p", t("Copies tables again while the others keep replicating.")),
      field(t("Tables"), h("input", { placeholder: "db.table, db.*", spellcheck: "false", oninput })),
    ],
    commands,
    confirm: t("Check the tables"),
    done: t("The tables can be reloaded."),
    async run() {
      const preview = await call("Reload", { task, tables, dryRun: true });
      emptied = preview.tables;
      return preview;
    },
    after: () =>
      confirmAction({
        title,
        danger: true,
        body: () => [
          h("p", t("These tables are emptied on the target, and are incomplete until they have been copied:")),
          h(
            "ul",
            emptied.map((name) => h("li", h("code", name))),
          ),
        ],
        commands,
        confirm: t("Empty and reload"),
        done: t("The reload has been requested."),
        run: () => call("Reload", { task, tables, confirmedTables: emptied }),
      }),
  });
}
