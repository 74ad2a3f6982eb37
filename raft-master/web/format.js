// Numbers and times for people.
import { language, t } from "./i18n.js";
import { nowMs } from "./store.js";

export const count = (n) => Math.round(n).toLocaleString(language());
export const compact = (n) => n.toLocaleString(language(), { notation: "compact", maximumFractionDigits: 1 });

export function bytes(n) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(n, 1)) / 10));
  return `${(n / 1024 ** power).toFixed(power ? 1 : 0)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

export function duration(seconds) {
  const n = Math.max(0, Math.round(seconds));
  if (n < 120) return t("{n} s", { n });
  if (n < 7200) return t("{n} min", { n: Math.floor(n / 60) });
  if (n < 172800) return t("{n} h {m} min", { n: Math.floor(n / 3600), m: Math.floor((n % 3600) / 60) });
  return t("{n} days", { n: Math.floor(n / 86400) });
}

export const since = (ms) => duration((nowMs() - ms) / 1000);

export const clock = (ms) => new Date(ms).toLocaleTimeString(language(), { hour12: false });

/** With the date, unless it is today. */
export function moment(ms) {
  const day = (at) => new Date(at).toLocaleDateString(language(), { dateStyle: "medium" });
  return day(ms) === day(nowMs()) ? clock(ms) : `${day(ms)} ${clock(ms)}`;
}

/** An error of a master without DM's frame around it. */
export function plainError(text) {
  return text
    .replace(/\[code=(\d+):[^\]]*\], Message: /g, "[$1] ")
    .replaceAll(", RawCause: ", ": ")
    .replaceAll(", Workaround: ", "\n");
}
