// Edits the file of a task or a source, as text or, for a task, in a form.
import { ask, call, dmctl } from "../api.js";
import { diff } from "../diff.js";
import { h } from "../dom.js";
import { t } from "../i18n.js";
import { button, empty, errorBox, heading, tabs, taskHref } from "../parts/basics.js";
import { confirm } from "../parts/dialog.js";
import { checkList, preview, problems } from "../parts/inspection.js";
import { shouldRun } from "../parts/state.js";
import { start } from "../parts/task_actions.js";
import { taskForm } from "../parts/task_form.js";
import { may, store } from "../store.js";

const NEW = {
  task: `name: ""
task-mode: all
target-database:
  host: ""
  port: 4000
  user: ""
  password: ""
mysql-instances: []
block-allow-list:
  databases:
    do-dbs: []
`,
  source: `source-id: ""
enable-gtid: true
from:
  host: ""
  port: 3306
  user: ""
  password: ""
`,
};

/** Edits that are not saved, while a person looks at other views. They may hold passwords, so they are only in memory. */
const drafts = new Map();

/** `kind` is "task" or "source"; without a name it is a new one. */
export function editor(kind, name) {
  const draftKey = JSON.stringify([kind, name]);
  const role = kind === "task" ? "operator" : "admin";
  /** `stored`: the file as the cluster has it. `checked`: the text that `inspection` is about. */
  const e = drafts.get(draftKey) ?? {
    stored: name ? null : "",
    file: name ? null : NEW[kind],
    tree: null,
    mode: kind === "task" && !name ? "form" : "file",
    panel: "changes",
    filter: "",
    queue: Promise.resolve(),
  };
  const changed = () => e.file !== null && e.file !== (name ? e.stored : NEW[kind]);
  const set = (values) => {
    Object.assign(e, values);
    if (changed() && !e.saved) drafts.set(draftKey, e);
    else drafts.delete(draftKey);
    store.draw();
  };

  /** One step after the other: each begins with the file that the last has left. */
  function step(work) {
    e.queue = e.queue.then(work).then(
      () => set({ busy: false, error: null }),
      (error) => set({ busy: false, error }),
    );
  }

  async function parse(changes = []) {
    const { file, tree } = await call("edit", {
      file: e.file,
      changes: changes.map(([path, value]) => ({ path: path.map(String), value })),
    });
    set({ file, tree: tree ?? {} });
  }

  /** True where nothing failed. */
  async function inspect() {
    set({ busy: true });
    const checked = e.file;
    const inspection = await ask("InspectTask", { task: checked });
    if (inspection.msg) throw new Error(inspection.msg);
    set({ inspection, checked, panel: e.panel === "tables" && inspection.result ? "tables" : "check" });
    return inspection.result;
  }

  function leave(hash) {
    set({ saved: true });
    location.hash = hash;
  }

  async function unchangedMeanwhile() {
    const { file } = await call("file", { [kind]: name });
    if (file === e.stored) return;
    set({ stored: file });
    throw new Error(t("Somebody has changed the file meanwhile. Saving would undo that: look at the changes again."));
  }

  // The start has a pre-check of its own, which knows the start options.
  async function startNew() {
    await inspect();
    await parse();
    const { name: task, "task-mode": mode, "meta-schema": metaSchema = "dm_meta", "target-database": to } = e.tree;
    start({ task, mode, metaSchema, target: `${to.host}:${to.port}` }, { task: e.file }, { after: () => leave(taskHref(task)) });
  }

  async function saveTask() {
    await parse();
    if (String(e.tree.name) !== name) throw new Error(t("The name can't be changed here. Create a new task instead."));
    if (!(await inspect())) return;
    const subtasks = store.overview.subtasks.filter(({ task }) => task === name);
    const running = subtasks.filter(shouldRun).map(({ source }) => source);
    const operate = (op) => running.length && call("OperateTask", { op, name, sources: running });
    const effect = running.length
      ? t("The task is paused, gets the new file, and goes on where it stood.")
      : t("The task gets the new file, and waits until you start it.");
    async function run() {
      await unchangedMeanwhile();
      await operate("Pause");
      try {
        await call("UpdateTask", { task: e.file });
      } catch (error) {
        await operate("Resume");
        throw error;
      }
      set({ stored: (await call("file", { task: name })).file });
      // Sources that a person has paused stay so; those that the file adds start with the others.
      const idle = subtasks.filter((subtask) => !shouldRun(subtask)).map(({ source }) => source);
      const sources = e.tree["mysql-instances"].map((of) => String(of["source-id"])).filter((id) => !idle.includes(id));
      return running.length && sources.length ? call("StartTask", { stored: name, sources }) : null;
    }
    confirm({
      title: t("Save task {task}?", { task: name }),
      body: () => [h("p", effect), changes()],
      commands: () => [dmctl("stop-task", name), dmctl("start-task", `${name}.yaml`)],
      confirm: t("Save"),
      run,
      after: () => leave(taskHref(name)),
    });
  }

  async function saveSource() {
    await parse();
    const id = String(e.tree["source-id"]);
    if (name && id !== name) throw new Error(t("The name can't be changed here. Create a new source instead."));
    confirm({
      title: t("Save source {source}?", { source: id }),
      body: () => h("p", name ? t("Its tasks connect anew and go on.") : t("A worker checks the database, and then serves it.")),
      commands: () => [dmctl("operate-source", name ? "update" : "create", `${id}.yaml`)],
      confirm: t("Save"),
      async run() {
        if (name) await unchangedMeanwhile();
        return call("OperateSource", { op: name ? "UpdateSource" : "StartSource", config: [e.file] });
      },
      after: () => leave("#/sources"),
    });
  }

  function changes() {
    if (e.file === e.stored) return empty(t("Nothing is changed."));
    const lines = diff(e.stored, e.file);
    const isNear = (at) => lines.slice(Math.max(0, at - 3), at + 4).some(([mark]) => mark !== " ");
    const line = ([mark, text], at) => {
      if (!isNear(at)) return isNear(at - 1) && at > 0 && h("div.gap", "⋯");
      const shown = text.replace(/(\bpassword["']?\s*:\s*)(?!\s|["']{2}\s*$).+/, "$1'******'");
      return h({ " ": "div", "-": "del", "+": "ins" }[mark], `${mark} ${shown}`);
    };
    return h("div.diff", lines.map(line));
  }

  function jump(at) {
    set({ mode: "file" });
    const area = document.querySelector("textarea.file");
    const lines = area.value.split("\n");
    const from = lines.slice(0, at).reduce((sum, line) => sum + line.length + 1, 0);
    area.focus();
    area.setSelectionRange(from, from + lines[at].length);
    area.scrollTop = (area.scrollHeight * (at - 3)) / lines.length;
  }

  function panel() {
    if (e.panel === "changes") return changes();
    if (!e.inspection) return empty(e.busy ? t("Working…") : t("Press Check: the workers look at the sources and the target."));
    return [
      e.checked !== e.file && h("p.outdated", t("The file has changed since this check.")),
      e.panel === "check" ? checkList(e.inspection, e.file, jump) : preview(e.inspection, e.filter, (filter) => set({ filter })),
    ];
  }

  function input() {
    if (e.mode === "form" && e.tree) {
      return taskForm(e.tree, !name, problems(e.inspection), (...list) => step(() => parse(list)));
    }
    const oninput = (event) => set({ file: event.target.value });
    const props = { value: e.file, oninput, readonly: !may(role), "aria-label": t("File"), spellcheck: "false", wrap: "off" };
    return [
      h("textarea.file", props),
      name && h("p.hint", t("****** stands for the stored password, as long as host, port and user stay.")),
    ];
  }

  function draw() {
    if (e.file === null) return [heading("h1", title()), errorBox(e.error) || empty(t("Loading…"))];
    const act = (text, work, props) =>
      button(text, () => e.busy || step(work), { role, "aria-disabled": String(Boolean(e.busy)), ...props });
    const save = kind === "source" ? saveSource : name ? saveTask : startNew;
    const modes = [
      ["form", t("Form")],
      ["file", t("File")],
    ];
    const panels = [
      ["changes", t("Changes")],
      ["check", t("Pre-check")],
      ["tables", t("Tables")],
    ];
    const setMode = (mode) => step(() => (mode === "form" ? parse() : Promise.resolve()).then(() => set({ mode })));
    const hasTabs = kind === "task" && may(role);
    return [
      heading(
        "h1",
        title(),
        changed() && button(t("Discard"), () => step(discard), { role }),
        kind === "task" && act(t("Check"), inspect),
        (changed() || !name) && act(save === startNew ? t("Start…") : t("Save…"), save, { style: "primary" }),
      ),
      errorBox(e.error),
      h(
        "div.editor",
        h("section.card", hasTabs && tabs(t("Editor"), modes, e.mode, setMode), h("div", { key: e.mode }, input())),
        may(role) &&
          h(
            "section.card.panel",
            hasTabs ? tabs(t("Results"), panels, e.panel, (chosen) => set({ panel: chosen })) : h("h2", t("Changes")),
            h("div", { key: e.panel }, panel()),
          ),
      ),
    ];
  }

  function discard() {
    set({ file: name ? e.stored : NEW[kind] });
    return parse();
  }

  function title() {
    if (name) return kind === "task" ? t("Task {task}", { task: name }) : t("Source {source}", { source: name });
    return kind === "task" ? t("New task") : t("New source");
  }

  if (e.file === null) {
    step(async () => {
      const { file } = await call("file", { [kind]: name });
      set({ file, stored: file });
    });
  } else if (e.mode === "form") step(() => parse());
  return { section: kind === "task" ? "" : "sources", title, draw, unsaved: () => drafts.size > 0 };
}
