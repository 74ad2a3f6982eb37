// Shows the two versions of a row so that different values never look the same.
import { h } from "../dom.js";
import { formatBytes, formatCount } from "../format.js";
import { t } from "../i18n.js";

const KINDS = {
  DIFF_ROW_DIFFERENT: () => t("Values differ"),
  DIFF_ROW_MISSING: () => t("Missing on the target"),
  DIFF_ROW_EXTRA: () => t("Only on the target"),
};
const SYMBOLS = { " ": "␣", "\t": "\\t", "\n": "\\n", "\r": "\\r" };
const INVISIBLE = /[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}]/u;
/** Matches two ASCII characters that many fonts draw alike, or any character that is not ASCII. */
const LOOK_ALIKES = /^[Il1|]{2}$|^[O0]{2}$|\P{ASCII}/u;
/** The limit for the columns that neither identify the row nor differ. */
const MAX_CONTEXT_COLUMNS = 4;

const codePoint = (character) => `U+${character.codePointAt(0).toString(16).toUpperCase().padStart(4, "0")}`;

/** Splits a value into characters, or into bytes if it is binary. */
const splitValue = (value) => value.text.match(value.hex ? /../g : /./gsu) ?? [];

/** Returns the start and the end of the part of `own` that differs from `other`. */
function differingRange(own, other) {
  const shorter = Math.min(own.length, other.length);
  let [start, suffix] = [0, 0];
  while (start < shorter && own[start] === other[start]) start++;
  while (start + suffix < shorter && own.at(-1 - suffix) === other.at(-1 - suffix)) suffix++;
  return [start, own.length - suffix];
}

/** Renders a range of `characters`, with a symbol for each one that would be invisible. */
function renderCharacters(characters, start, end, differs = false) {
  const nodes = [""];
  for (let at = start; at < end; at++) {
    const character = characters[at];
    const separatesWords = character === " " && characters[at - 1]?.trim() && characters[at + 1]?.trim();
    const isHidden = INVISIBLE.test(character) ? differs || !separatesWords : differs && /\p{M}/u.test(character);
    if (isHidden) nodes.push(h("span.symbol", { title: codePoint(character) }, SYMBOLS[character] ?? codePoint(character)), "");
    else nodes[nodes.length - 1] += character;
  }
  return nodes;
}

/** Renders `value`, and marks the part in which it differs from `other`, if that is given. */
function renderValue(value, other) {
  if (!value) return h("span.hint", t("no row"));
  if (value.null) return h("span.symbol", "NULL");
  if (!value.text && !value.omitted_before) return h("span.symbol", t("empty"));
  const own = splitValue(value);
  const others = other && !other.null ? splitValue(other) : own;
  const [start, end] = differingRange(own, others);
  const omitted = (bytes) => bytes > 0 && h("span.hint", { title: formatBytes(bytes) }, "…");
  const isSubtle = start < end && !value.hex && LOOK_ALIKES.test(own[start] + (others[start] ?? ""));
  return [
    h(
      "code",
      value.hex && h("span.hint", "0x"),
      omitted(value.omitted_before),
      renderCharacters(own, 0, start),
      start < end && h("mark", renderCharacters(own, start, end, true)),
      renderCharacters(own, end, own.length),
      omitted(value.omitted_after),
    ),
    isSubtle && !INVISIBLE.test(own[start]) && h("span.hint", ` (${codePoint(own[start])})`),
  ];
}

/** Renders a `DiffRow` with the source next to the target. */
export function sampleRow(row) {
  const differs = (column) => column.differs && column.source && column.target;
  // Without a key, all columns identify the row.
  const context = row.columns.some(({ key }) => key) ? row.columns.filter((column) => !column.key && !differs(column)) : [];
  const hidden = new Set(context.slice(MAX_CONTEXT_COLUMNS));
  const line = (column) =>
    h(
      "tr",
      { class: differs(column) && "differs" },
      h("th", { scope: "row" }, column.name, column.key && ` (${t("key")})`),
      h("td", renderValue(column.source, differs(column) && column.target)),
      h("td", renderValue(column.target, differs(column) && column.source)),
    );
  const head = h("tr", h("td"), h("th", { scope: "col" }, t("Source")), h("th", { scope: "col" }, t("Target")));
  return h(
    "div.difference",
    h("h3", KINDS[row.kind](), row.count > 1 && h("span.hint", ` × ${formatCount(row.count)}`)),
    h("table.sides", h("thead", head), h("tbody", row.columns.filter((column) => !hidden.has(column)).map(line))),
    hidden.size > 0 && h("p.hint", t("Other columns: {n}", { n: hidden.size })),
  );
}
