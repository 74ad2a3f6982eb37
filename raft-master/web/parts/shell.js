// The layout around every view: navigation, the age of the data and the dialog.

import { NoResponseError } from "../api.js";
import { h } from "../dom.js";
import { formatDuration, formatError } from "../format.js";
import { language, setLanguage, t } from "../i18n.js";
import { ageMs, isStale, preference, store } from "../store.js";
import { emptyState, renderInlineCode } from "./basics.js";
import { dialog } from "./dialog.js";
import { finishedMigration, hasEnded } from "./finish.js";
import { quorumPanel } from "./quorum.js";

/** Renders the last screen. The header keeps its position, so that its icon need not be loaded again. */
const finalScreen = () => [
  null,
  h("header", h("div.inner", brand(), h("div.tools", languageToggle(), themeToggle()))),
  h("main", { tabindex: -1 }, finishedMigration()),
  notice(),
  h("dialog"),
];

const notice = () => h("div.notice", { role: "status" }, store.notice && h("p", store.notice));

export function pageShell(view) {
  if (hasEnded()) return finalScreen();
  const skip = (event) => {
    event.preventDefault();
    document.querySelector("main").focus();
  };
  const { overview, session, error } = store;
  const content = overview ? h("div", { key: location.hash }, view.draw()) : !error && emptyState(t("Loading…"));
  return [
    h("a.skip", { href: "#/", onclick: skip }, t("Skip to content")),
    h("header", h("div.inner", brand(), navigation(view), h("div.tools", dataAge(), languageToggle(), themeToggle()))),
    h("div", { role: "alert" }, (error || (overview && isStale())) && staleBanner()),
    session?.lacksToken && loginBanner(),
    quorumLoss() && quorumPanel(quorumLoss(), error.message),
    h("main", { tabindex: -1, class: overview && isStale() && "stale" }, content),
    h("footer", session && footer(session)),
    notice(),
    dialog(),
  ];
}

const quorumLoss = () => store.error?.cause?.quorumLoss;

function loginBanner() {
  const text = t(
    "This page is read-only until you log in. Enter any user name, and the join token as the password. `dmctl migrate` prints where its token is.",
  );
  return h(
    "div.login",
    h("div.inner", h("p", renderInlineCode(text)), h("a.button.primary", { href: `login${location.hash}` }, t("Log in"))),
  );
}

const brand = () => h("a.brand", { href: "#/" }, h("img", { src: "icon.svg", alt: "", width: 24, height: 24 }), "raft-dm");

function navigation(view) {
  const { findings = [], locks = [], standalone = true } = store.overview ?? {};
  const link = (section, text, number = 0) =>
    h(
      "a",
      { href: `#/${section}`, "aria-current": view.section === section && "page" },
      text,
      number > 0 && h("span.count", number),
    );
  return h(
    "nav",
    link("", t("Overview"), findings.filter((finding) => finding.severity === "Critical").length),
    link("sources", t("Sources")),
    (!standalone || view.section === "cluster") && link("cluster", t("Cluster")),
    (locks.length > 0 || view.section === "locks") &&
      link("locks", t("Shard locks"), findings.filter((finding) => finding.kind === "shard-lock").length),
    link("activity", t("Activity")),
  );
}

const dataAge = () =>
  store.overview &&
  h("span.age", { class: isStale() && "late" }, t("Updated {age} ago", { age: formatDuration(ageMs() / 1000) }));

function languageToggle() {
  const [other, name] = language() === "en" ? ["zh-CN", "中文"] : ["en", "English"];
  const onclick = () => {
    setLanguage(other);
    store.draw();
    store.refresh();
  };
  return h("button.quiet", { type: "button", lang: other, onclick }, name);
}

function themeToggle() {
  const theme = preference("theme");
  const isDark = theme ? theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  const onclick = () => {
    preference("theme", isDark ? "light" : "dark");
    store.draw();
  };
  return h("button.quiet", { type: "button", onclick }, isDark ? t("Light") : t("Dark"));
}

function staleBanner() {
  const { overview, session, error } = store;
  const unresponsive = !error || error instanceof NoResponseError;
  const reason = () => (quorumLoss() ? t("This master has no leader.") : formatError(error.message));
  const others = (overview?.masters ?? []).filter((master) => master.name !== session.master);
  const link = (master) => {
    const isAddress = /^[\w.:[\]-]+$/.test(master.address);
    const href = `${location.protocol}//${master.address}/dashboard/${location.hash}`;
    return isAddress && [" ", h("a", { href }, master.name)];
  };
  return h(
    "div.banner",
    h("strong", overview ? t("The data on this page is out of date.") : t("Cannot load the cluster status.")),
    " ",
    unresponsive ? t("The master that serves this page is not responding.") : reason(),
    others.length > 0 && [" ", t("Other masters:"), others.map(link)],
  );
}

function describeAccess({ name, role, requiresToken }) {
  if (name) return `${name} (${role})`;
  return requiresToken
    ? t("No TLS. Changes require the join token.")
    : t("No TLS and no required token: anyone who can reach this port has full access");
}

function footer(session) {
  const { master, version } = session;
  const served = t("Served by {master}, leader {leader}", { master, leader: store.overview?.leader ?? "?" });
  return [`raft-dm ${version}`, !store.overview?.standalone && served, describeAccess(session)]
    .filter(Boolean)
    .map((text) => h("span", text));
}
