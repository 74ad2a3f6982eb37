// Translates the advice of masters and workers sentence by sentence. Names and commands are copied unchanged.
import { fetchJson } from "./api.js";
import { language } from "./i18n.js";

/** Advice writes SQL as "STATEMENT;", because a statement may contain backticks. */
const STATEMENT = /"[A-Z]{3}(?:[^;]|;(?!"))*;"/g;
/** Matches a statement, or text between backticks. */
export const CODE_SPAN = new RegExp(`${STATEMENT.source}|\`[^\`]+\``);

/** Returns the SQL statements that `advice` contains. */
export const advisedStatements = (advice) => [...new Set(advice.match(STATEMENT))].map((quoted) => quoted.slice(1, -1));

const MAX_CACHED = 1000;

let patterns = [];
const cache = new Map();

/** Compiles an entry of the table. A placeholder in backticks matches code, and any other placeholder matches any text. */
function compile([english, translation]) {
  const parts = english.split(/(`\{\d+\}`|\{\d+\})/);
  const toSource = (part, at) => {
    if (at % 2 === 0) return part.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");
    return part.startsWith("`") ? `(${CODE_SPAN.source})` : "(.*?)";
  };
  const fixedLength = english.replace(/\{\d+\}/g, "").length;
  return { regex: new RegExp(`^${parts.map(toSource).join("")}$`, "s"), translation, fixedLength };
}

/** Loads the table of sentences if the current language needs it. */
export async function loadAdvice(options) {
  if (language() === "en" || patterns.length) return;
  const table = await fetchJson("advice.zh.json", options);
  // If several patterns match a sentence, the most specific pattern must win.
  patterns = Object.entries(table)
    .map(compile)
    .sort((a, b) => b.fixedLength - a.fixedLength);
}

function translateSentence(sentence) {
  for (const { regex, translation } of patterns) {
    const values = regex.exec(sentence.trim());
    if (values) return translation.replace(/\{(\d+)\}/g, (_, number) => values[number]);
  }
  return sentence;
}

/** Returns `text` in the current language. A sentence without a translation stays in English. */
export function translateAdvice(text) {
  if (language() === "en" || !patterns.length) return text;
  if (cache.size > MAX_CACHED) cache.clear();
  if (!cache.has(text)) {
    const sentence = new RegExp(`(?:${CODE_SPAN.source}|[^.\\n]|\\.{2,}|\\.(?=\\S))+\\.?`, "g");
    cache.set(text, text.replace(sentence, translateSentence));
  }
  return cache.get(text);
}
