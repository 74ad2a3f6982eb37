// The views, stored programs and accounts of a diff that are not equal.
import { h } from "../dom.js";
import { t } from "../i18n.js";
import { andMore, badge, heading, table } from "./basics.js";
import { sumOf } from "./diff_tables.js";

const MAX_OBJECTS = 50;
const STATES = {
  DIFF_OBJECT_DIFFERENT: ["bad", () => t("Different")],
  DIFF_OBJECT_MISSING: ["bad", () => t("Missing")],
  DIFF_OBJECT_EXTRA: ["bad", () => t("Extra")],
  DIFF_OBJECT_NOT_COMPARED: ["warn", () => t("Not compared")],
};

function objectRow({ source, kind, name, state, reason }, at) {
  const [tone, text] = STATES[state] ?? STATES.DIFF_OBJECT_DIFFERENT;
  return [at, [kind, " ", h("code", name)], source, badge(tone, text()), reason || h("span.hint.zero", "–")];
}

/** Renders the objects of `sources` that differ or were not compared, if there are any. */
export function diffObjects(sources) {
  const unequal = sumOf(sources, "objects_different") + sumOf(sources, "objects_not_compared");
  if (!unequal) return null;
  const objects = sources.flatMap(({ source, object_differences }) => object_differences.map((item) => ({ ...item, source })));
  const rows = objects.slice(0, MAX_OBJECTS).map(objectRow);
  return h(
    "section.card.diff-objects",
    heading("h2", t("Other objects"), h("span.hint", t("A repair changes only rows."))),
    table([t("Name"), t("Source"), t("State"), t("Reason")], rows),
    andMore(unequal - rows.length),
  );
}
