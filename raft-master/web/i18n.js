// Translation. The English text is the key into `zh.js`.
import { preference } from "./store.js";
import { zh } from "./zh.js";

let currentLanguage = preference("language") ?? (navigator.language.startsWith("zh") ? "zh-CN" : "en");

export const language = () => currentLanguage;

export function setLanguage(name) {
  currentLanguage = preference("language", name);
}

/** Translates `text` to the current language and fills its `{placeholders}` from `values`. */
export function t(text, values = {}) {
  const translated = currentLanguage === "en" ? text : (zh[text] ?? text);
  return translated.replace(/\{(\w+)\}/g, (_, name) => values[name]);
}
