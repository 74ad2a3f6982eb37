// The health of sources. A source that no task queries is probed with a connection test.
import { callCheck } from "../api.js";
import { h } from "../dom.js";
import { formatDateTime, formatError } from "../format.js";
import { t } from "../i18n.js";
import { hasRole, inBackground, nowMs, store } from "../store.js";
import { badge, button } from "./basics.js";

const PROBE_INTERVAL_MS = 5 * 60_000;
/** A browser opens only six connections to a host, and the regular refresh needs some of them. */
const MAX_CONCURRENT_PROBES = 2;

const probes = new Map();

/** Returns the last connection test of a stored source, in the form of `inBackground`. */
export const probeOf = (source) => probes.get(source);

export function forgetProbe(source) {
  probes.delete(source);
  store.refresh();
}

/** Starts connection tests for some of the `sources` that have no recent result. */
export function probeSources(sources) {
  if (document.hidden || !hasRole("operator")) return;
  const running = [...probes.values()].filter(({ pending }) => pending).length;
  const due = sources.filter((source) => nowMs() - (probeOf(source)?.startedMs ?? 0) > PROBE_INTERVAL_MS);
  for (const source of due.slice(0, MAX_CONCURRENT_PROBES - running)) {
    probes.set(
      source,
      inBackground(() => callCheck("InspectSource", { source }), probeOf(source)),
    );
  }
}

export const needsProbe = ({ health, worker, enabled }) => health === "HealthUnknown" && enabled && Boolean(worker);

const healthBadge = (isHealthy) => (isHealthy ? badge("ok", t("Healthy")) : badge("bad", t("Unhealthy")));
const healthCell = (state, reason) => h("div.health", h("span.state", state), reason && h("p.hint", formatError(reason)));

export function sourceHealth(view) {
  if (view.health !== "HealthUnknown") return healthCell(healthBadge(view.health === "Healthy"), view.healthError);
  const probe = needsProbe(view) && probeOf(view.source);
  if (!probe || probe.pending) return healthCell(badge("idle", probe ? t("Checking…") : t("Unknown")));
  const { value, error, startedMs } = probe;
  const state = [
    value ? healthBadge(value.result) : badge("idle", t("Unknown")),
    h("span.hint", formatDateTime(startedMs)),
    button(t("Check again"), () => forgetProbe(view.source), { style: "link" }),
  ];
  return healthCell(state, (error ?? value.lines.find((line) => line.state === "failure"))?.message);
}
