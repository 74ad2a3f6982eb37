// Texts are written in English, and looked up in `zh.js`.
import { preference } from "./store.js";
import { zh } from "./zh.js";

let chosen = preference("language") ?? (navigator.language.startsWith("zh") ? "zh-CN" : "en");

export const language = () => chosen;

export function setLanguage(name) {
  chosen = preference("language", name);
}

/** The text in the chosen language, with its `{names}` filled in. */
export function t(text, values = {}) {
  const translated = chosen === "en" ? text : (zh[text] ?? text);
  return translated.replace(/\{(\w+)\}/g, (_, name) => values[name]);
}
