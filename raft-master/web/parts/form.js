// The controls that the forms for tasks and sources share. Each control changes one key of the file.
import { h } from "../dom.js";
import { t } from "../i18n.js";
import { field, select } from "./basics.js";
import { isUndecided } from "./server_defaults.js";

export const valueAt = (tree, path) => path.reduce((node, key) => node?.[key], tree);

export const group = (title, ...content) => h("fieldset", h("legend", title), content);

export const checkbox = (label, checked, onchange, props) =>
  h("label.choice", h("input", { type: "checkbox", checked, onchange, ...props }), label);

/**
 * Creates a form for the parsed file `tree`. `change([path, value], …)` sets keys, or removes those without a value.
 * A value may be a function of the key's current value, so that quick successive clicks do not undo each other.
 * `undecided` has the settings of a new file that the first connection decides.
 */
export function createForm(tree, change, undecided) {
  const input = (
    label,
    path,
    { parse = (text) => text.trim() || undefined, value = valueAt(tree, path) ?? "", ...props } = {},
  ) => {
    const onchange = (event) => change([path, parse(event.target.value)]);
    return field(label, h("input", { value, onchange, autocomplete: "off", spellcheck: "false", ...props }));
  };
  return { tree, change, input, undecided };
}

/** Renders the address, the account and the TLS settings in the block `key`. */
export function connectionFields(form, key) {
  const { input } = form;
  return [
    h(
      "div.fields",
      input(t("Host"), [key, "host"]),
      input(t("Port"), [key, "port"], { type: "number", parse: (text) => Number(text) || undefined }),
      input(t("User"), [key, "user"]),
      input(t("Password"), [key, "password"], { type: "password", autocomplete: "new-password", parse: String }),
    ),
    tlsFields(form, [key, "security"]),
  ];
}

/** Renders a choice that also offers to let the first connection decide the setting `name`, if the file is new. */
export function detectableChoice({ undecided }, name, label, choices, value, choose) {
  const isOffered = isUndecided(undecided, name) && !value;
  const onchange = (chosen) => {
    if (undecided) undecided[name] = false;
    choose(chosen);
  };
  const all = isOffered ? [["detect", t("If available")], ...choices] : choices;
  return field(label, select(all, isOffered ? "detect" : value, onchange));
}

function tlsFields(form, path) {
  const { tree, change } = form;
  const security = valueAt(tree, path) ?? {};
  const keys = Object.keys(security).filter((key) => security[key]?.length);
  const hasCa = keys.some((key) => key.startsWith("ssl-ca"));
  const impliedMode = hasCa ? "VERIFY_CA" : keys.length ? "REQUIRED" : "";
  const mode = String(security["ssl-mode"] || impliedMode).toUpperCase();
  const modes = [
    ["", t("Off")],
    ["REQUIRED", t("Encrypt only")],
    ["VERIFY_CA", t("Verify the CA")],
    ["VERIFY_IDENTITY", t("Verify the CA and host")],
  ];
  const onchange = async ({ target }) => {
    if (!target.files.length) return;
    const bytes = new Uint8Array(await target.files[0].arrayBuffer());
    const base64 = btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
    change([[...path, "ssl-ca"]], [[...path, "ssl-ca-bytes"]], [[...path, "ssl-ca-base64"], base64]);
  };
  return h(
    "div.fields",
    detectableChoice(form, "tls", "TLS", modes, mode, (chosen) => change(chosen ? [[...path, "ssl-mode"], chosen] : [path])),
    (hasCa || mode.startsWith("VERIFY")) &&
      field(hasCa ? t("CA certificate (set)") : t("CA certificate (PEM file)"), h("input", { type: "file", onchange })),
  );
}

/** Names the keys of the file that are not among the form's `shownKeys`. */
export const otherSettings = (tree, shownKeys) =>
  h(
    "p.hint",
    t("Settings that this form does not show are preserved. Comments are removed."),
    Object.keys(tree)
      .filter((key) => !shownKeys.includes(key))
      .map((key) => [" ", h("code", key)]),
  );

/** Throws an error that names the empty fields among `required`, whose entries are `[label, path]`. */
export function requireFields(tree, required) {
  const names = required.filter(([, path]) => (valueAt(tree, path) ?? "") === "").map(([label]) => label);
  if (names.length) throw new Error(t("Fill in these fields: {names}.", { names: names.join(", ") }));
}
