// Lag or speed over time. Where there are no samples there is no line.
import { h } from "../dom.js";
import { clock, moment } from "../format.js";
import { t } from "../i18n.js";
import { store } from "../store.js";

const [WIDTH, HEIGHT] = [600, 100];
/** The time at which the pointer is; all graphs show their value there. */
let pointedMs = null;

/** The next of 1, 2, 5, 10, … */
function ceiling(n) {
  const power = 10 ** Math.floor(Math.log10(Math.max(n, 1)));
  return [1, 2, 5, 10].map((step) => step * power).find((top) => top >= n);
}

/** Runs of `[time, value]` without a gap. */
function runs(series, values, fromMs) {
  const found = [];
  let beforeMs = -Infinity;
  (series?.atMs ?? []).forEach((atMs, index) => {
    const value = series[values][index];
    if (value < 0 || atMs < fromMs) return;
    if (atMs - beforeMs > 2.5 * series.stepMs) found.push([]);
    found.at(-1).push([atMs, value]);
    beforeMs = atMs;
  });
  return found;
}

function plot(lines, [fromMs, toMs], top) {
  const x = (ms) => (((ms - fromMs) / (toMs - fromMs)) * WIDTH).toFixed(1);
  const y = (value) => (HEIGHT - (value / top) * HEIGHT).toFixed(1);
  const line = (run) => `M${run.map(([ms, value]) => `${x(ms)},${y(value)}`).join("L")}h0`;
  const area = (run) => `${line(run)}V${HEIGHT}H${x(run[0][0])}Z`;
  return {
    x,
    paths: [h("path.area", { d: lines.map(area).join("") }), h("path.line", { d: lines.map(line).join("") })],
  };
}

const BOX = { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none" };
const highest = (lines) => Math.max(0, ...lines.flat().map(([, value]) => value));

/** Fills its width with what there is of the span. */
export function sparkline(series, values, [fromMs, toMs]) {
  const lines = runs(series, values, fromMs);
  const span = [Math.min(Math.max(fromMs, series?.atMs[0] ?? fromMs), toMs - 20_000), toMs];
  const { paths } = plot(lines, span, Math.max(highest(lines), 5));
  return h(`svg.sparkline.${values}`, { ...BOX, "aria-hidden": "true" }, paths);
}

/** `values` names a list of the series, `text` writes one of them, `span` is `[from, to]`. */
export function chart(title, series, values, text, span) {
  const [fromMs, toMs] = span;
  const lines = runs(series, values, fromMs);
  const peak = highest(lines);
  const top = ceiling(Math.max(peak, 10));
  const { x, paths } = plot(lines, span, top);
  const near = (point) => Math.abs(point[0] - pointedMs);
  const pointed = lines
    .flat()
    .filter((point) => pointedMs && near(point) <= 2 * series.stepMs + (toMs - fromMs) / 100)
    .sort((a, b) => near(a) - near(b))[0];
  const point = (ms) => {
    pointedMs = ms;
    store.draw();
  };
  const onpointermove = (event) => {
    const box = event.currentTarget.getBoundingClientRect();
    point(fromMs + ((event.clientX - box.left) / box.width) * (toMs - fromMs));
  };
  const summary = lines.length ? t("highest {value}", { value: text(peak) }) : t("no samples");
  const grid = [0, HEIGHT / 2, HEIGHT].map((y) => `M0,${y}H${WIDTH}`).join("");
  return h(
    `figure.chart.${values}`,
    h("figcaption", h("strong", title), h("span.hint", pointed ? `${clock(pointed[0])} · ${text(pointed[1])}` : summary)),
    h(
      "div.scale",
      [top, top / 2, 0].map((value) => h("span", text(value))),
    ),
    h(
      "svg",
      { ...BOX, role: "img", "aria-label": `${title}: ${summary}`, onpointermove, onpointerleave: () => point(null) },
      h("path.grid", { d: grid }),
      paths,
      pointed && h("path.cursor", { d: `M${x(pointed[0])},0V${HEIGHT}` }),
    ),
    h("div.times", h("span", moment(fromMs)), h("span", clock((fromMs + toMs) / 2)), h("span", clock(toMs))),
  );
}
