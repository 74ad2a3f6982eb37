// A form for the common settings of a source, and the result of its connection test.
import { h } from "../dom.js";
import { t } from "../i18n.js";
import { andMore, badge, definitionList } from "./basics.js";
import { connectionFields, createForm, detectableChoice, group, otherSettings, requireFields } from "./form.js";
import { checkProblems, problemList } from "./inspection.js";

const MAX_DATABASES = 50;

export function gtidField(form) {
  const value = /^(true|yes|on)$/i.test(form.tree["enable-gtid"]) ? "on" : "";
  const choices = [
    ["on", t("On")],
    ["", t("Off")],
  ];
  return detectableChoice(form, "gtid", t("Use GTIDs"), choices, value, (chosen) =>
    form.change([["enable-gtid"], chosen === "on"]),
  );
}

export function sourceForm(tree, isNew, change, undecided) {
  const form = createForm(tree, change, undecided);
  return h(
    "div.form",
    group(t("Source"), h("div.fields", form.input(t("Name"), ["source-id"], { disabled: !isNew }))),
    group(t("Connection"), connectionFields(form, "from")),
    group(
      "Binlog",
      h("div.fields", gtidField(form)),
      h("p.hint", t("Tasks can then follow a failover of the source. MySQL needs gtid_mode=ON.")),
    ),
    otherSettings(tree, ["source-id", "from", "enable-gtid"]),
  );
}

export const requireSourceFields = (tree) =>
  requireFields(tree, [
    [t("Name"), ["source-id"]],
    [t("Host"), ["from", "host"]],
    [t("User"), ["from", "user"]],
  ]);

export function connectionReport(inspection) {
  const { result, server, databases } = inspection;
  const failure = server ? t("Connected, but a check failed") : t("Cannot connect");
  const onOrOff = (isOn) => (isOn ? t("On") : t("Off"));
  const lacksGrants = checkProblems(inspection).some(({ grants }) => grants.length > 0);
  const names = databases.slice(0, MAX_DATABASES).map((name) => h("code", name));
  return h(
    "div.connection",
    h("p.verdict", result ? badge("ok", t("Connected")) : badge("bad", failure)),
    server && [
      definitionList(
        [t("Version"), server.version],
        [t("Row binlog"), onOrOff(server.rowBinlog)],
        ["GTID", onOrOff(server.gtid || server.mariadb)],
      ),
      names.length
        ? h("p.accounts", h("span.hint", t("Databases")), names)
        : h("p.hint", t("The account sees no database. It may lack the SELECT privilege.")),
      andMore(databases.length - names.length),
    ],
    lacksGrants &&
      h(
        "p.alternative",
        t("A task needs further grants. Check the source together with its task to get them all in one script."),
        h("a.button", { href: "#/new/migration" }, t("New migration")),
      ),
    h("div", problemList(checkProblems(inspection))),
  );
}
