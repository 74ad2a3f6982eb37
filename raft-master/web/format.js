// Formats numbers, times and errors.
import { translateAdvice } from "./advice.js";
import { language, t } from "./i18n.js";
import { nowMs } from "./store.js";

export const formatCount = (n) => Math.round(n).toLocaleString(language());
export const formatCompact = (n) => n.toLocaleString(language(), { notation: "compact", maximumFractionDigits: 1 });

export function formatBytes(n) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(n, 1)) / 10));
  return `${(n / 1024 ** power).toFixed(power ? 1 : 0)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

export function formatDuration(seconds) {
  const n = Math.max(0, Math.round(seconds));
  if (n < 120) return t("{n} s", { n });
  if (n < 7200) return t("{n} min", { n: Math.floor(n / 60) });
  if (n < 172800) return t("{n} h {m} min", { n: Math.floor(n / 3600), m: Math.floor((n % 3600) / 60) });
  return t("{n} days", { n: Math.floor(n / 86400) });
}

export const formatAge = (ms) => formatDuration((nowMs() - ms) / 1000);

const TIME_FORMAT = { hourCycle: "h23", hour: "2-digit", minute: "2-digit", second: "2-digit" };

/** Returns the browser's time zone at the time `ms` as an offset, because abbreviations such as CST are ambiguous. */
function formatTimeZone(ms) {
  const offset = -new Date(ms).getTimezoneOffset();
  const [hours, minutes] = [Math.floor(Math.abs(offset) / 60), Math.abs(offset) % 60];
  return offset ? `UTC${offset > 0 ? "+" : "-"}${hours}${minutes ? `:${minutes}` : ""}` : "UTC";
}

export const formatTime = (ms, options) =>
  `${new Date(ms).toLocaleTimeString(language(), { ...TIME_FORMAT, ...options })}\u00a0${formatTimeZone(ms)}`;

/** Formats a timestamp, and omits the date if it is today. */
export function formatDateTime(ms, options) {
  const day = (at) => new Date(at).toLocaleDateString(language(), { dateStyle: "medium" });
  return day(ms) === day(nowMs()) ? formatTime(ms, options) : `${day(ms)} ${formatTime(ms, options)}`;
}

/** Reduces an error in DM's format to its code, message, cause and workaround. */
export function formatError(text) {
  return text
    .replace(/\[code=(\d+):[^\]]*\], Message: /g, "[$1] ")
    .replaceAll(", RawCause: ", ": ")
    .replace(/, Workaround: (.*)/g, (_, advice) => `\n${translateAdvice(advice)}`);
}
