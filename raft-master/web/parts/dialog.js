// Asks before something is changed, and shows the command of dmctl that does the same.
import { Unanswered } from "../api.js";
import { h } from "../dom.js";
import { t } from "../i18n.js";
import { notify, store } from "../store.js";
import { command, errorBox } from "./basics.js";

/**
 * `title`, `confirm`: texts. `body()`, `commands()`: what is shown. `run()` gives the master's answer.
 * `danger`: it can lose data. `after()` follows a success.
 */
export function confirm(dialog) {
  store.dialog = { ...dialog, busy: false, error: null };
  store.draw();
}

/** For what needs no question: the dialog is there while it runs, and stays if it fails. */
export function perform(dialog) {
  confirm({ ...dialog, confirm: t("Try again") });
  return submit(store.dialog);
}

async function submit(dialog) {
  if (dialog.busy) return;
  Object.assign(dialog, { busy: true, error: null });
  store.draw();
  try {
    const answer = await dialog.run();
    await store.refresh();
    if (store.dialog === dialog) store.dialog = null;
    const remarks = [answer?.msg, ...(answer?.sources ?? []).map((row) => row.msg)];
    notify([t("Done."), ...new Set(remarks.filter((text) => text && text !== "success"))].join(" "));
    dialog.after?.();
  } catch (error) {
    const unknown = t("The master did not answer. It may have been done all the same: look before you try again.");
    dialog.error = error instanceof Unanswered ? new Error(unknown) : error;
    // A person may have closed it meanwhile, and still has to learn of it.
    store.dialog ??= dialog;
  }
  dialog.busy = false;
  store.draw();
}

function close() {
  store.dialog = null;
  store.draw();
}

export function dialog() {
  const open = store.dialog;
  const onsubmit = (event) => {
    event.preventDefault();
    submit(open);
  };
  const oncancel = (event) => {
    event.preventDefault();
    close();
  };
  const form = () =>
    h(
      "form",
      { onsubmit, key: open.title },
      h("h2", { id: "dialog-title" }, open.title),
      h("div.body", [open.body?.()]),
      h("div", h("p.hint", t("The same with dmctl:")), open.commands().map(command)),
      errorBox(open.error),
      h(
        "div.actions",
        h("button", { type: "button", onclick: close, autofocus: open.danger }, open.busy ? t("Close") : t("Cancel")),
        h(
          "button",
          { type: "submit", class: open.danger ? "danger" : "primary", "aria-disabled": String(open.busy) },
          open.busy ? t("Working…") : open.confirm,
        ),
      ),
    );
  return h("dialog", { "aria-labelledby": "dialog-title", oncancel }, open && form());
}

/** Opens or closes the element; the browser then keeps the focus inside, and gives it back. */
export function showDialog() {
  const element = document.querySelector("dialog");
  if (store.dialog && !element.open) element.showModal();
  if (!store.dialog && element.open) element.close();
}

/** Radio buttons for `[value, title, explanation]`. */
export function choices(name, options, chosen, choose) {
  const onchange = (value) => {
    choose(value);
    store.draw();
  };
  const option = ([value, title, text]) =>
    h(
      "label.choice",
      h("input", { type: "radio", name, checked: value === chosen, onchange: () => onchange(value) }),
      h("span", h("strong", title), h("span.hint", text)),
    );
  return h("div.choices", { role: "radiogroup" }, options.filter(Boolean).map(option));
}
