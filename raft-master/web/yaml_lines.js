// Finds settings in the text of a file. It only points at lines: the masters parse the file.

/** Index of the line with the last of these nested keys that the file has on a line of its own; -1 for none. */
export function lineOf(lines, keys) {
  let [found, indent] = [-1, -1];
  for (const key of keys) {
    let next = -1;
    for (let at = found + 1; at < lines.length && next < 0; at++) {
      const [, lead, name] = lines[at].match(/^([\s-]*)["']?([^\s#][^:"']*)["']?\s*:/) ?? [];
      if (name === undefined) continue;
      if (lead.length <= indent) break;
      if (name === key && (found >= 0 || !lead)) [next, indent] = [at, lead.length];
    }
    if (next < 0) break;
    found = next;
  }
  return found;
}
