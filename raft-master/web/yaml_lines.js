// Locates settings in YAML text, for display only. The masters do the real parsing.

/** Returns the line index of the deepest key of the path `keys` that starts a line, or -1 if there is none. */
export function findKeyLine(lines, keys) {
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
