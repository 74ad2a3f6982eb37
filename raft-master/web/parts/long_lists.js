// Shows the first entries of a long list, and the others on request.
import { h } from "../dom.js";
import { formatCount } from "../format.js";
import { t } from "../i18n.js";

const SHOWN_ENTRIES = 3;
/** A shorter list takes hardly more room than its count would. */
const MIN_ENTRIES = 7;

/** Quoted text and parentheses, in which a comma or a semicolon separates no entries. */
const ENCLOSED = /`[^`]*`|"[^"]*"|(?<!\w)'[^']*'|\([^()]*\)/g;
/** A name, with an optional remark in parentheses. */
const NAME = String.raw`(?<![^\s,;])[^\s,;]+(?: \(x*\))?`;
const NAMES = new RegExp(`${NAME}(?:, ${NAME}){${MIN_ENTRIES - 1},}(?<![.:])`);
/** The user may copy a statement or a command, so a text that has one outside of quotes stays complete. */
const COMMAND = /\b(?:SELECT|INSERT|REPLACE|UPDATE|DELETE|CREATE|ALTER|DROP|GRANT|REVOKE|LOCK|SET|dmctl) /;

const restOfList = (entries) =>
  h(
    "details.more",
    h("summary", t("and {n} more", { n: formatCount(entries.length) })),
    h(
      "div.entries",
      entries.map((entry) => h("div", entry)),
    ),
  );

function shortList(entries, separator) {
  if (entries.length < MIN_ENTRIES) return entries.map((entry, at) => [at > 0 && separator, entry]);
  return [shortList(entries.slice(0, SHOWN_ENTRIES), separator), " ", restOfList(entries.slice(SHOWN_ENTRIES))];
}

export const nameList = (names) =>
  shortList(
    names.map((name) => h("code", name)),
    ", ",
  );

/** Splits `text` where `masked`, which has the same length, has the `separator`. */
function splitLike(text, masked, separator) {
  let start = 0;
  return masked.split(separator).map(({ length }) => {
    const part = text.slice(start, start + length);
    start += length + separator.length;
    return part;
  });
}

/** Renders a message of a master or a worker with its long lists shortened. `render` formats each piece of text. */
export function shortenLists(text, render = String) {
  const masked = text.replace(ENCLOSED, (part) => part[0] + "x".repeat(part.length - 2) + part.at(-1));
  if (COMMAND.test(masked)) return render(text);

  const clauses = splitLike(text, masked, "; ");
  if (clauses.length >= MIN_ENTRIES) return shortList(clauses.map(render), "; ");

  const list = NAMES.exec(masked);
  if (!list) return render(text);
  const end = list.index + list[0].length;
  const names = splitLike(text.slice(list.index, end), list[0], ", ");
  return [render(text.slice(0, list.index)), shortList(names.map(render), ", "), shortenLists(text.slice(end), render)];
}

/** Renders the message of a check. The accounts that a switch locks stay complete, because each may be an application. */
export const checkMessage = ({ name, message }, render = String) =>
  ["accounts", "cutover_accounts"].includes(name) ? render(message) : shortenLists(message, render);
