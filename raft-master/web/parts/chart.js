// Graphs of lag and rate over time. Missing samples leave a gap in the line.
import { h } from "../dom.js";
import { formatDateTime, formatTime } from "../format.js";
import { t } from "../i18n.js";
import { store } from "../store.js";

const [WIDTH, HEIGHT] = [600, 100];
/** The time under the pointer, for which all graphs show their value. */
let hoverMs = null;

/** Rounds `n` up to 1, 2 or 5 times a power of ten. */
function axisMaximum(n) {
  const power = 10 ** Math.floor(Math.log10(Math.max(n, 1)));
  return [1, 2, 5, 10].map((step) => step * power).find((top) => top >= n);
}

/** Splits the samples of `metric` since `fromMs` into lists of `[time, value]` without gaps. */
function contiguousRuns(series, metric, fromMs) {
  const found = [];
  let previousMs = -Infinity;
  (series?.atMs ?? []).forEach((atMs, index) => {
    const value = series[metric][index];
    if (value < 0 || atMs < fromMs) return;
    if (atMs - previousMs > 2.5 * series.stepMs) found.push([]);
    found.at(-1).push([atMs, value]);
    previousMs = atMs;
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
const maxValue = (lines) => Math.max(0, ...lines.flat().map(([, value]) => value));

/** Renders a small graph without axes, stretched over the part of the time range that has samples. */
export function sparkline(series, metric, [fromMs, toMs]) {
  const lines = contiguousRuns(series, metric, fromMs);
  const span = [Math.min(Math.max(fromMs, series?.atMs[0] ?? fromMs), toMs - 20_000), toMs];
  const { paths } = plot(lines, span, Math.max(maxValue(lines), 5));
  return h(`svg.sparkline.${metric}`, { ...BOX, "aria-hidden": "true" }, paths);
}

/** Renders a graph of `series[metric]`. `text` formats a value, and `span` is the time range `[from, to]`. */
export function chart(title, series, metric, text, span) {
  const [fromMs, toMs] = span;
  const lines = contiguousRuns(series, metric, fromMs);
  const peak = maxValue(lines);
  const top = axisMaximum(Math.max(peak, 10));
  const { x, paths } = plot(lines, span, top);
  const distance = (point) => Math.abs(point[0] - hoverMs);
  const hovered = lines
    .flat()
    .filter((point) => hoverMs && distance(point) <= 2 * series.stepMs + (toMs - fromMs) / 100)
    .sort((a, b) => distance(a) - distance(b))[0];
  const point = (ms) => {
    hoverMs = ms;
    store.draw();
  };
  const onpointermove = (event) => {
    const box = event.currentTarget.getBoundingClientRect();
    point(fromMs + ((event.clientX - box.left) / box.width) * (toMs - fromMs));
  };
  const summary = lines.length ? t("highest {value}", { value: text(peak) }) : t("no samples");
  const grid = [0, HEIGHT / 2, HEIGHT].map((y) => `M0,${y}H${WIDTH}`).join("");
  return h(
    `figure.chart.${metric}`,
    h("figcaption", h("strong", title), h("span.hint", hovered ? `${formatTime(hovered[0])} · ${text(hovered[1])}` : summary)),
    h(
      "div.scale",
      [top, top / 2, 0].map((value) => h("span", text(value))),
    ),
    h(
      "svg",
      { ...BOX, role: "img", "aria-label": `${title}: ${summary}`, onpointermove, onpointerleave: () => point(null) },
      h("path.grid", { d: grid }),
      paths,
      hovered && h("path.cursor", { d: `M${x(hovered[0])},0V${HEIGHT}` }),
    ),
    h("div.times", h("span", formatDateTime(fromMs)), h("span", formatTime((fromMs + toMs) / 2)), h("span", formatTime(toMs))),
  );
}
