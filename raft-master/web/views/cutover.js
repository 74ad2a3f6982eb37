// The cutover of a task: the running or the last switch, and the checklist of the next one.
import { callUnchecked } from "../api.js";
import { h } from "../dom.js";
import { t } from "../i18n.js";
import { button, cutoverHref, emptyState, errorBox } from "../parts/basics.js";
import { confirmFinish, undoSwitch } from "../parts/cutover_actions.js";
import { switchPlanner } from "../parts/cutover_plan.js";
import { canUndo, cutoverMarks, cutoverStatus, inStage, isSettled, isTargetInCharge } from "../parts/cutover_status.js";
import { findingList } from "../parts/findings.js";
import { cleanupCard, loadCleanup } from "../parts/finish.js";
import { taskHeader } from "../parts/task_header.js";
import { store } from "../store.js";

/** How long the master holds a request. It responds immediately when the timeline grows. */
const WAIT_MS = 1000;

/** Creates the view for the task `name`, which can also be a reverse task. */
export function cutoverView(name) {
  let [response, planner, isFollowing] = [null, null, false];
  const { hash } = location;
  const taskName = () => response?.cutover?.task ?? name;
  const taskExists = () => store.overview.subtasks.some(({ task }) => task === taskName());

  function canSwitch(cutover) {
    if (!isSettled(cutover)) return false;
    if (cutover && !inStage(cutover, "FINISHED")) return !isTargetInCharge(cutover) || cutover.options.reverse;
    return !isTargetInCharge(cutover) && taskExists();
  }

  function checkWayBack() {
    planner.runCheck();
    document.querySelector(".checklist").scrollIntoView();
  }

  function actions({ cutover, error }) {
    // After an undo, only the leader knows whether an earlier switch has left a side closed.
    const isActive = store.overview.findings.some(({ kind, task }) => kind === "cutover" && task === cutover.task);
    const canFinish = inStage(cutover, "SWITCHED") || (inStage(cutover, "UNDONE") ? isActive : error && !canUndo(cutover));
    return [
      canUndo(cutover) && button(t("Undo"), () => undoSwitch(cutover), { role: "admin", style: "danger" }),
      canSwitch(cutover) && isTargetInCharge(cutover) && button(t("Check the way back"), checkWayBack),
      canFinish && button(t("Finish…"), () => confirmFinish(cutover), { role: "admin" }),
    ];
  }

  function draw() {
    const header = (...buttons) => taskHeader(taskName(), cutoverHref, buttons);
    if (!response?.result) return [header(), response ? errorBox({ message: response.msg }) : emptyState(t("Loading…"))];
    if (response.marks) return h("div.cutover", header(), cutoverMarks(response.marks));
    const { cutover, error } = response;
    const tasks = [taskName(), ...(cutover?.reverse_tasks ?? [])];
    // The status card already shows the stage and its error.
    const isShown = (f) => tasks.includes(f.task) && f.severity === "Critical" && f.kind !== "cutover-stalled";
    return h(
      "div.cutover",
      header(cutover && actions(response)),
      findingList(store.overview.findings.filter(isShown)),
      cutover && cleanupCard(cutover),
      cutover && cutoverStatus(cutover, error),
      canSwitch(cutover) && planner.draw(),
    );
  }

  async function fetchCutover(wait_ms, options) {
    const next = await callUnchecked(
      "GetCutover",
      { task: taskName(), wait_ms, known_events: response?.cutover?.timeline.length },
      options,
    );
    const [known, cutover] = [response?.cutover, next.cutover];
    // Concurrent responses can arrive out of order.
    if (known && cutover?.id === known.id && cutover.timeline.length < known.timeline.length) return;
    response = next;
    loadCleanup(cutover);
    if (isSettled(cutover) && (!planner || planner.previousId !== cutover?.id))
      planner = switchPlanner(taskName(), cutover, next.proposed);
  }

  /** Shows each event immediately, because a switch can be shorter than the page's refresh interval. */
  async function follow(options) {
    isFollowing = true;
    try {
      while (location.hash === hash && !isSettled(response.cutover)) {
        await fetchCutover(WAIT_MS, options);
        // The findings and the tasks change with the result.
        if (isSettled(response.cutover)) await store.refresh();
        else store.draw();
      }
    } catch (error) {
      store.error = error;
    }
    isFollowing = false;
  }

  async function load(options) {
    await fetchCutover(0, options);
    if (!isFollowing) follow(options);
  }

  return { section: "", title: () => `${taskName()} · ${t("Cutover")}`, draw, load };
}
