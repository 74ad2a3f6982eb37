// The options and the checklist of the next switch.
import { call } from "../api.js";
import { h } from "../dom.js";
import { formatDateTime } from "../format.js";
import { t } from "../i18n.js";
import { hasRole, nowMs, store } from "../store.js";
import { badge, button, emptyState, errorBox, field, heading, renderAdvice, renderInlineCode } from "./basics.js";
import { confirmSwitch, DEFAULT_TIMEOUT_MS, isRoutineCheck, plannedChanges } from "./cutover_actions.js";
import { isTargetInCharge, sides, sqlBlock } from "./cutover_status.js";
import { radioGroup } from "./dialog.js";
import { checkMessage } from "./long_lists.js";

const MAX_TIMEOUT_SECONDS = 3600;
/** The states in the order in which checks are listed. */
const STATES = {
  CUTOVER_CHECK_BLOCKER: ["bad", () => t("Blocker")],
  CUTOVER_CHECK_WARNING: ["warn", () => t("Warning")],
  CUTOVER_CHECK_PASSED: ["ok", () => t("Passed")],
};
const rank = ({ state }) => Object.keys(STATES).indexOf(state);

function checkItem(check) {
  const { name, state, advice, statements } = check;
  const [tone, text] = STATES[state];
  const details = h(
    "div",
    h("div", checkMessage(check, renderInlineCode)),
    advice && h("p.hint", renderAdvice(advice)),
    sqlBlock(statements),
  );
  return h("li", badge(tone, text()), h("strong", name), details);
}

/** Renders the checks that bear on the decision, and the others on request. */
function checkItems(checks) {
  const important = checks.filter((check) => !isRoutineCheck(check)).sort((a, b) => rank(a) - rank(b));
  const routine = checks.filter(isRoutineCheck);
  return [
    h("ul.checks", important.map(checkItem)),
    h(
      "details.folded",
      h("summary", t("Other checks that have passed: {n}", { n: routine.length })),
      h("ul.checks", routine.map(checkItem)),
    ),
  ];
}

function optionFields(options, change) {
  const methods = [
    ["STOP_WRITES_ACCOUNTS", t("Lock accounts"), t("Locked accounts lose their connections, and cannot read either.")],
    [
      "STOP_WRITES_DATABASES",
      t("Close the databases"),
      t("Clients keep their connections, and their writes fail with error 1290."),
    ],
    ["STOP_WRITES_HOOK", t("Run the hook"), t("The worker's cutover-hook stops the application.")],
    ["STOP_WRITES_MANUAL", t("Manually"), t("Stop the application before you switch.")],
  ];
  const setAdmins = ({ target }) =>
    change({
      admins: target.value
        .split(/[,，]/)
        .map((name) => name.trim())
        .filter(Boolean),
    });
  const setTimeLimit = ({ target }) => change({ timeout_ms: Math.round(target.value * 1000) || DEFAULT_TIMEOUT_MS });
  const setReverse = ({ target }) => change({ reverse: target.checked });
  const limits = { type: "number", min: 0.001, max: MAX_TIMEOUT_SECONDS, step: "any" };
  return [
    h(
      "label.choice",
      h("input", { type: "checkbox", checked: options.reverse, disabled: options.back, onchange: setReverse }),
      h(
        "span",
        h("strong", t("Keep a way back")),
        h("span.hint", t("Afterwards, the {to} is replicated to the {from}.", sides(options.back))),
      ),
    ),
    h(
      "fieldset",
      h("legend", t("How to stop writes")),
      radioGroup("stop-writes", methods, options.stop_writes, (stop_writes) => change({ stop_writes })),
    ),
    field(
      [t("Accounts that are never locked"), " ", h("code", "--admin")],
      h("input", { value: options.admins.join(", "), placeholder: "user, user@host", spellcheck: "false", oninput: setAdmins }),
    ),
    field(t("Timeout in seconds"), h("input", { ...limits, value: options.timeout_ms / 1000, oninput: setTimeLimit })),
  ];
}

function checklistCard(task, { plan, error, isRunning, checkedAtMs }) {
  const isReady = plan?.checks.every(({ state }) => state !== "CUTOVER_CHECK_BLOCKER");
  const readyTone = plan?.options.reverse ? "ok" : "warn";
  const results = () => [
    h(
      "p.state",
      isReady ? badge(readyTone, t("Nothing blocks the switch")) : badge("bad", t("The switch is blocked")),
      h("span.hint", formatDateTime(checkedAtMs)),
    ),
    !plan.options.reverse && h("p.outdated", t("Without reverse replication, there is no way back after the switch.")),
    checkItems(plan.checks),
    plan.servers.map((server) => plannedChanges(server, plan.options.back)),
  ];
  const start = () =>
    button(plan.options.back ? t("Switch back…") : t("Switch…"), () => confirmSwitch(task, plan), {
      role: "admin",
      style: "primary",
    }) || h("span.hint", t("Switching requires the admin role."));
  return h(
    "section.card.checklist",
    heading("h2", t("Checklist"), isReady && start()),
    errorBox(error),
    plan
      ? results()
      : emptyState(
          isRunning ? t("Working…") : t("Click Check to test the task and the databases with these options. Nothing is changed."),
        ),
  );
}

/** Creates the form for the switch that follows `previous`, or for the first switch as `dmctl migrate` has `proposed` it. */
export function switchPlanner(task, previous, proposed) {
  const defaults = { reverse: false, admins: [], stop_writes: "STOP_WRITES_ACCOUNTS" };
  const known = previous?.options ?? proposed;
  const timeout_ms = known?.timeout_ms || DEFAULT_TIMEOUT_MS;
  const allow = (!previous && proposed?.allow) || [];
  let options = { ...defaults, ...known, back: isTargetInCharge(previous), timeout_ms, allow, force: false };
  /** The check of the current options. A change replaces it, so that a late response cannot enable the switch. */
  let check = {};

  function change(values) {
    [options, check] = [{ ...options, ...values }, {}];
    store.draw();
  }

  async function runCheck() {
    if (check.isRunning) return;
    const started = { isRunning: true };
    check = started;
    store.draw();
    try {
      started.plan = await call("OperateCutover", { op: "CUTOVER_OP_CHECK", task, options });
    } catch (error) {
      started.error = error;
    }
    Object.assign(started, { isRunning: false, checkedAtMs: nowMs() });
    store.draw();
  }

  function draw() {
    if (!hasRole("operator")) return h("section.card", emptyState(t("The checklist requires the operator role.")));
    const onsubmit = (event) => {
      event.preventDefault();
      runCheck();
    };
    const submit = h(
      "button",
      { type: "submit", class: !check.plan && "primary", "aria-disabled": String(Boolean(check.isRunning)) },
      t("Check"),
    );
    const title = options.back ? t("Switch back to the source") : t("Options of the switch");
    return h(
      "div.planner",
      h("form.card", { onsubmit }, h("h2", title), optionFields(options, change), submit),
      checklistCard(task, check),
    );
  }

  return { previousId: previous?.id, draw, runCheck };
}
