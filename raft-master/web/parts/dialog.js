// The dialog that confirms a change and shows the equivalent dmctl command.
import { NoResponseError } from "../api.js";
import { h } from "../dom.js";
import { t } from "../i18n.js";
import { notify, store } from "../store.js";
import { copyableCommand, errorBox } from "./basics.js";

/**
 * Opens the dialog with a `title`, a `confirm` label, `body()` and `commands()`. On confirmation, `run()` sends the request
 * and returns the response, and `after()` is called if it succeeds.
 * Set `danger` if the action can lose data. `done` replaces the notification for an action that continues.
 * While `waiting()` is true, the dialog is still loading the consequences and cannot be confirmed.
 */
export function confirmAction(dialog) {
  store.dialog = { ...dialog, busy: false, error: null };
  store.draw();
}

/** Runs an action without confirmation. The dialog is shown while the action runs, and stays open if it fails. */
export function performAction(dialog) {
  confirmAction({ ...dialog, confirm: t("Retry") });
  return submit(store.dialog);
}

async function submit(dialog) {
  if (dialog.busy || dialog.waiting?.()) return;
  Object.assign(dialog, { busy: true, error: null });
  store.draw();
  try {
    const response = await dialog.run();
    await store.refresh();
    if (store.dialog === dialog) store.dialog = null;
    const messages = [response?.msg, ...(response?.sources ?? []).map((row) => row.msg)];
    notify([dialog.done ?? t("Done."), ...new Set(messages.filter((text) => text && text !== "success"))].join(" "));
    dialog.after?.();
  } catch (error) {
    const unknown = t("The master did not respond. The operation may still have succeeded: check before you retry.");
    dialog.error = error instanceof NoResponseError ? new Error(unknown) : error;
    // Reopen the dialog if the user has closed it, so that the error is not missed.
    store.dialog ??= dialog;
  }
  dialog.busy = false;
  store.draw();
  document.querySelector("dialog form > .error")?.scrollIntoView({ block: "center" });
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
      h("div", h("p.hint", t("Equivalent dmctl command:")), open.commands().map(copyableCommand)),
      errorBox(open.error),
      h(
        "div.actions",
        h("button", { type: "button", onclick: close, autofocus: open.danger }, open.busy ? t("Close") : t("Cancel")),
        h(
          "button",
          {
            type: "submit",
            class: open.danger ? "danger" : "primary",
            "aria-disabled": String(Boolean(open.busy || open.waiting?.())),
          },
          open.busy ? t("Working…") : open.confirm,
        ),
      ),
    );
  return h("dialog", { "aria-labelledby": "dialog-title", oncancel }, open && form());
}

/** Opens or closes the `<dialog>` element to match the store. The browser traps and restores the focus. */
export function syncDialogElement() {
  const element = document.querySelector("dialog");
  if (store.dialog && !element.open) element.showModal();
  // A dialog that replaces another one removes the focused button.
  if (store.dialog && document.activeElement === document.body) element.querySelector("[autofocus]")?.focus();
  if (!store.dialog && element.open) element.close();
}

/** Renders radio buttons for `options` of the form `[value, title, explanation]`. */
export function radioGroup(name, options, chosen, choose) {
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
