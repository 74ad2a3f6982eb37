// Edits the file of a task or a source, as text or in a form.

import { call, callCheck, dmctlCommand } from "../api.js";
import { diff } from "../diff.js";
import { h } from "../dom.js";
import { t } from "../i18n.js";
import { button, emptyState, errorBox, heading, tabs, taskHref } from "../parts/basics.js";
import { requireDatabases } from "../parts/database_picker.js";
import { confirmAction } from "../parts/dialog.js";
import { valueAt } from "../parts/form.js";
import { canStart, checkList, checkProblems, inFormTerms, routePreview } from "../parts/inspection.js";
import { createNewSource, newSourceFile, probeNewSource } from "../parts/new_source.js";
import { detectSettings, isUndecided, undecidedSettings } from "../parts/server_defaults.js";
import { connectionReport, requireSourceFields, sourceForm } from "../parts/source_form.js";
import { forgetProbe, probeOf, probeSources } from "../parts/source_health.js";
import { shouldRun } from "../parts/state.js";
import { requireTaskFields, taskForm, taskInstances, toggleSource } from "../parts/task_form.js";
import { confirmStartTask } from "../parts/task_start.js";
import { hasRole, store } from "../store.js";

/** The defaults are those of `dmctl migrate`. */
const TEMPLATES = {
  task: `name: ""
task-mode: all
online-ddl: false
objects: [views, routines, triggers, events]
diff:
  auto-repair: true
target-database:
  host: ""
  port: 3306
  user: ""
  password: ""
mysql-instances: []
block-allow-list:
  databases:
    do-dbs: []
`,
  source: `source-id: ""
from:
  host: ""
  port: 3306
  user: ""
  password: ""
`,
};

/** An embedded certificate would bury the other changes. */
const BASE64_TEXT = /([\w+/]{24})[\w+/=]{200,}/;

/** Unsaved edits, kept while the user visits other views. They may contain passwords, so they stay in memory only. */
const drafts = new Map();

/** Creates the editor for a `kind` of "task" or "source". Without `name`, it edits a new one, by default `withNewSource`. */
export function editorView(kind, name, withNewSource) {
  const draftKey = JSON.stringify([kind, name]);
  const role = kind === "task" ? "operator" : "admin";
  /** `stored` is the file in the cluster, and `checked` is the text to which `inspection` applies. */
  const draft = drafts.get(draftKey) ?? {
    stored: name ? null : "",
    file: name ? null : TEMPLATES[kind],
    tree: null,
    mode: name ? "file" : "form",
    panel: !name ? "check" : "changes",
    filter: "",
    undecided: name ? null : undecidedSettings(),
    newSource: null,
    checkedSwitch: name ? "" : "forward",
    queue: Promise.resolve(),
  };
  const changed = () => draft.file !== null && draft.file !== (name ? draft.stored : TEMPLATES[kind]);
  const set = (values) => {
    Object.assign(draft, values);
    if (changed() && !draft.saved) drafts.set(draftKey, draft);
    else drafts.delete(draftKey);
    store.draw();
  };

  /** Runs `work` after all earlier work, so that each step sees the file that the previous one produced. */
  function enqueue(work) {
    draft.queue = draft.queue.then(work).then(
      () => set({ busy: false, error: null }),
      (error) => set({ busy: false, error }),
    );
  }

  async function applyAndParse(changes = []) {
    const { file, tree } = await call("edit", {
      file: draft.file,
      changes: changes.map(([path, value]) => ({
        path: path.map(String),
        value: typeof value === "function" ? value(valueAt(draft.tree, path)) : value,
      })),
    });
    set({ file, tree: tree ?? {} });
    listDatabases();
  }

  function listDatabases() {
    if (draft.mode !== "form" || !draft.tree || !store.overview) return;
    probeSources(storedSources());
  }

  function storedSources() {
    const ids = taskInstances(draft.tree).map((instance) => String(instance?.["source-id"]));
    return ids.filter((id) => id !== draft.newSource?.tree["source-id"]);
  }

  /** The name of a new source must be unused, so it is added only when the overview has arrived. */
  function load() {
    if (withNewSource && !draft.newSource && hasRole("admin")) {
      const newSource = createNewSource();
      set({ newSource });
      enqueue(() => applyAndParse([toggleSource(draft.tree, newSource.tree["source-id"])]));
    }
    withNewSource = false;
    listDatabases();
  }

  /** Fills in the settings of a new form that depend on the servers. */
  async function applyServerDefaults() {
    if (draft.newSource) await probeNewSource(draft.newSource);
    if (name || draft.mode !== "form") return;

    const changes = [];
    if (["tls", "gtid"].some((setting) => isUndecided(draft.undecided, setting)))
      changes.push(...(await detectSettings(draft.tree, kind === "task" ? "target-database" : "from", draft.undecided)).changes);
    const sources = [draft.newSource?.inspection, ...storedSources().map((id) => probeOf(id)?.value)].filter(Boolean);
    const isCaseSensitive = sources.length > 0 && sources.every(({ server }) => server?.caseSensitive);
    if (isCaseSensitive && draft.tree["case-sensitive"] === undefined) changes.push([["case-sensitive"], true]);
    await applyAndParse(changes);
  }

  async function inspectTask(task) {
    const mode = draft.tree["task-mode"];
    const sourceFiles = draft.newSource ? [await newSourceFile(draft.newSource, mode)] : [];
    const checksSwitch = draft.checkedSwitch && mode !== "full";
    const cutover = checksSwitch ? { reverse: draft.checkedSwitch === "reverse" } : undefined;
    return callCheck("InspectTask", { task, sourceFiles, cutover });
  }

  /** Parses the draft, and throws if the user has left out something that has no safe default. */
  async function requireComplete() {
    await applyAndParse();
    if (draft.mode === "form") (kind === "task" ? requireTaskFields : requireSourceFields)(draft.tree);
    await applyServerDefaults();
    if (draft.mode === "form" || !name) requireDatabases(draft.tree);
  }

  /** Runs the pre-check on the draft, and returns true if it passed. */
  async function runPreCheck() {
    set({ busy: true });
    await requireComplete();
    const checked = draft.file;
    const inspection = await (kind === "task" ? inspectTask(checked) : callCheck("InspectSource", { file: checked }));
    set({ inspection, checked, panel: draft.panel === "tables" && canStart(inspection) ? "tables" : "check" });
    // On a narrow screen, the results are below the form.
    document.querySelector(".panel .verdict")?.scrollIntoView({ block: "nearest" });
    return inspection.result;
  }

  function leaveAfterSave(hash) {
    set({ saved: true });
    location.hash = hash;
  }

  async function rejectConcurrentEdit() {
    const { file } = await call("file", { [kind]: name });
    if (file === draft.stored) return;
    set({ stored: file });
    throw new Error(
      t(
        "Someone else changed the configuration while you were editing. Saving would overwrite that change: review the changes again.",
      ),
    );
  }

  // A failed pre-check does not block the dialog: starting runs its own, which takes the start options into account.
  async function startNew() {
    await runPreCheck();
    const { name: task, "task-mode": mode, "meta-schema": metaSchema = "dm_meta", "target-database": to } = draft.tree;
    const newSource = draft.newSource && {
      id: draft.newSource.tree["source-id"],
      file: await newSourceFile(draft.newSource, mode),
      created: () => set({ newSource: null }),
    };
    confirmStartTask(
      { task, mode, metaSchema, target: `${to.host}:${to.port}` },
      { task: draft.file },
      { inspection: draft.inspection, newSource, after: () => leaveAfterSave(taskHref(task)) },
    );
  }

  async function saveTask() {
    await applyAndParse();
    if (String(draft.tree.name) !== name) throw new Error(t("A task cannot be renamed. Create a new task instead."));
    if (!(await runPreCheck())) return;
    const subtasks = store.overview.subtasks.filter(({ task }) => task === name);
    const running = subtasks.filter(shouldRun).map(({ source }) => source);
    const operate = (op) => running.length && call("OperateTask", { op, name, sources: running });
    const effect = running.length
      ? t("Saving pauses the task, applies the new configuration and resumes from the checkpoint.")
      : t("The new configuration is saved. The task does not run until you start it.");
    async function run() {
      await rejectConcurrentEdit();
      await operate("Pause");
      try {
        await call("UpdateTask", { task: draft.file });
      } catch (error) {
        await operate("Resume");
        throw error;
      }
      set({ stored: (await call("file", { task: name })).file });
      // Paused sources stay paused. Sources that the file adds start together with the running ones.
      const idle = subtasks.filter((subtask) => !shouldRun(subtask)).map(({ source }) => source);
      const sources = draft.tree["mysql-instances"]
        .map((instance) => String(instance["source-id"]))
        .filter((id) => !idle.includes(id));
      return running.length && sources.length ? call("StartTask", { stored: name, sources }) : null;
    }
    confirmAction({
      title: t("Save task {task}?", { task: name }),
      body: () => [
        h("p", effect),
        h("p", t("Tables and events that the new rules exclude are no longer replicated, so their target rows become outdated.")),
        changes(),
      ],
      commands: () => [dmctlCommand("stop-task", name), dmctlCommand("start-task", `${name}.yaml`)],
      confirm: t("Save"),
      run,
      after: () => leaveAfterSave(taskHref(name)),
    });
  }

  async function saveSource() {
    await requireComplete();
    const id = String(draft.tree["source-id"]);
    if (name && id !== name) throw new Error(t("A source cannot be renamed. Create a new source instead."));
    confirmAction({
      title: t("Save source {source}?", { source: id }),
      body: () =>
        name
          ? [h("p", t("The source's tasks reconnect and resume.")), changes()]
          : h("p", t("The database is checked, and the source is then assigned to a worker.")),
      commands: () => [dmctlCommand("operate-source", name ? "update" : "create", `${id}.yaml`)],
      confirm: t("Save"),
      async run() {
        if (name) await rejectConcurrentEdit();
        return call("OperateSource", { op: name ? "UpdateSource" : "StartSource", config: [draft.file] });
      },
      after() {
        forgetProbe(id);
        leaveAfterSave("#/sources");
      },
    });
  }

  function changes() {
    if (draft.file === draft.stored) return emptyState(t("No changes."));
    const lines = diff(draft.stored, draft.file);
    const isNear = (at) => lines.slice(Math.max(0, at - 3), at + 4).some(([mark]) => mark !== " ");
    const line = ([mark, text], at) => {
      if (!isNear(at)) return isNear(at - 1) && at > 0 && h("div.gap", "⋯");
      const shown = text.replace(/(\bpassword["']?\s*:\s*)(?!\s|["']{2}\s*$).+/, "$1'******'");
      return h({ " ": "div", "-": "del", "+": "ins" }[mark], `${mark} ${shown.replace(BASE64_TEXT, "$1…")}`);
    };
    return h("div.diff", lines.map(line));
  }

  function jumpToLine(at) {
    set({ mode: "file" });
    const area = document.querySelector("textarea.file");
    const lines = area.value.split("\n");
    const from = lines.slice(0, at).reduce((sum, line) => sum + line.length + 1, 0);
    area.focus();
    area.setSelectionRange(from, from + lines[at].length);
    area.scrollTop = (area.scrollHeight * (at - 3)) / lines.length;
  }

  function panel() {
    if (draft.panel === "changes") return changes();
    if (draft.busy) return emptyState(t("Checking…"));
    if (draft.inspection)
      return [draft.checked !== draft.file && h("p.outdated", t("The file has changed since this check.")), results()];
    return emptyState(
      kind === "task"
        ? t("Click Check to run the pre-check on the sources and the target.")
        : t("Click Test connection to have a worker check the account and the binlog settings. Nothing is stored."),
    );
  }

  const shownInspection = () => (draft.mode === "form" ? inFormTerms(draft.inspection) : draft.inspection);

  function results() {
    if (kind === "source") return connectionReport(shownInspection());
    if (draft.panel === "check") return checkList(shownInspection(), draft.file, jumpToLine);
    return routePreview(draft.inspection, draft.filter, (filter) => set({ filter }));
  }

  function input() {
    if (draft.mode === "form" && draft.tree) {
      const change = (...list) => enqueue(() => applyAndParse(list));
      return kind === "task"
        ? taskForm(draft, !name, checkProblems(shownInspection()), change, set)
        : sourceForm(draft.tree, !name, change, draft.undecided);
    }
    const oninput = (event) => set({ file: event.target.value });
    const props = {
      value: draft.file,
      oninput,
      readonly: !hasRole(role),
      "aria-label": t("File"),
      spellcheck: "false",
      wrap: "off",
    };
    return [
      h("textarea.file", props),
      name && h("p.hint", t("****** keeps the stored password, provided that host, port and user are unchanged.")),
    ];
  }

  function draw() {
    if (draft.file === null) return [heading("h1", title()), errorBox(draft.error) || emptyState(t("Loading…"))];
    const actionButton = (text, work, props) =>
      button(text, () => draft.busy || enqueue(work), { role, "aria-disabled": String(Boolean(draft.busy)), ...props });
    const save = kind === "source" ? saveSource : name ? saveTask : startNew;
    const modes = [
      ["form", t("Form")],
      ["file", t("File")],
    ];
    const panels = [
      ["changes", t("Changes")],
      ["check", kind === "task" ? t("Pre-check") : t("Connection test")],
      kind === "task" && ["tables", t("Tables")],
    ].filter(Boolean);
    const setMode = (mode) => enqueue(() => (mode === "form" ? applyAndParse() : Promise.resolve()).then(() => set({ mode })));
    return [
      heading(
        "h1",
        title(),
        changed() && button(t("Discard"), () => enqueue(discard), { role }),
        actionButton(kind === "task" ? t("Check") : t("Test connection"), runPreCheck),
        (changed() || !name) && actionButton(save === startNew ? t("Start…") : t("Save…"), save, { style: "primary" }),
      ),
      errorBox(draft.error),
      h(
        "div.editor",
        h("section.card", hasRole(role) && tabs(t("Editor"), modes, draft.mode, setMode), h("div", { key: draft.mode }, input())),
        hasRole(role) &&
          h(
            "section.card.panel",
            tabs(t("Results"), panels, draft.panel, (chosen) => set({ panel: chosen })),
            h("div", { key: draft.panel }, panel()),
          ),
      ),
    ];
  }

  function discard() {
    set({ file: name ? draft.stored : TEMPLATES[kind], newSource: null, undecided: name ? null : undecidedSettings() });
    return applyAndParse();
  }

  function title() {
    if (name) return kind === "task" ? t("Task {task}", { task: name }) : t("Source {source}", { source: name });
    return kind === "task" ? t("New task") : t("New source");
  }

  if (draft.file === null) {
    enqueue(async () => {
      const { file } = await call("file", { [kind]: name });
      set({ file, stored: file });
    });
  } else if (draft.mode === "form") enqueue(() => applyAndParse());
  return { section: kind === "task" ? "" : "sources", title, draw, load, unsaved: () => drafts.size > 0 };
}
