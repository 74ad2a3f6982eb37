// A source that the task form describes, and that is stored only when the task starts. The pre-check can thus list all
// that the source, the task and the switch need, even for an account with which no source could be created.
import { call } from "../api.js";
import { t } from "../i18n.js";
import { store } from "../store.js";
import { detectSettings, undecidedSettings } from "./server_defaults.js";
import { requireSourceFields } from "./source_form.js";

const isStored = (id) => store.overview.sources.some(({ source }) => source === id);

export function createNewSource() {
  let number = 1;
  while (isStored(`source-${number}`)) number++;
  return { tree: { "source-id": `source-${number}`, from: { port: 3306 } }, undecided: undecidedSettings(), inspection: null };
}

/** Applies changes of the form `[path, value]`. A change without a value removes the key. */
export function changeNewSource({ tree }, changes) {
  for (const [path, value] of changes) {
    let parent = tree;
    for (const key of path.slice(0, -1)) parent = parent[key] ??= {};
    if (value === undefined) delete parent[path.at(-1)];
    else parent[path.at(-1)] = structuredClone(value);
  }
}

/** Connects to the source, which lists its databases and decides its settings. */
export async function probeNewSource(source) {
  requireSourceFields(source.tree);
  const id = source.tree["source-id"];
  if (isStored(id)) throw new Error(t("Source {source} already exists. Select it, or choose another name.", { source: id }));

  const { inspection, changes } = await detectSettings(source.tree, "from", source.undecided);
  changeNewSource(source, changes);
  source.inspection = inspection;
}

/** Returns the source's file for a task with this `task-mode`. */
export async function newSourceFile({ tree }, mode) {
  const settings = mode === "full" ? { ...tree, "require-binlog": false } : tree;
  return (await call("edit", { file: JSON.stringify(settings), changes: [] })).file;
}
