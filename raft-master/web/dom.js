// A minimal virtual DOM. Elements that are reused keep their focus, selection and scroll position.
// A string is always a text node: nothing here parses markup.

const SVG = "http://www.w3.org/2000/svg";
const virtualNodes = new WeakMap();

/** Creates a virtual element, as in `h("a.button", { href }, "text")`. Children may be nested; null and false are omitted. */
export function h(selector, ...rest) {
  const [tag, ...classes] = selector.split(".");
  const first = rest[0];
  const hasProps = first && typeof first === "object" && !Array.isArray(first) && !first.tag;
  const props = hasProps ? { ...rest.shift() } : {};
  props.class = [...classes, props.class].filter(Boolean).join(" ") || null;
  return { tag, props, children: normaliseChildren(rest) };
}

// An omitted child becomes an empty text node, so that its siblings are not recreated when it appears or disappears.
const normaliseChildren = (children) =>
  children.flat(Infinity).map((child) => (child?.tag ? child : child === 0 ? "0" : String(child || "")));

/** Updates the child nodes of `parent` to match the virtual `children`, and reuses existing nodes where possible. */
export function patch(parent, ...children) {
  const desired = normaliseChildren(children);
  const keys = new Set(desired.map((child) => child.props?.key));
  const keyed = new Map();
  for (const node of [...parent.childNodes]) {
    const key = virtualNodes.get(node)?.props.key;
    if (key !== undefined && keys.has(key)) keyed.set(key, node);
    else if (key !== undefined) node.remove();
  }
  desired.forEach((child, index) => {
    const current = parent.childNodes[index];
    const key = child.props?.key;
    let node = key === undefined ? current : keyed.get(key);
    if (!canReuse(node, child)) node = createNode(parent, child);
    if (node !== current) {
      const needed = keys.has(virtualNodes.get(current)?.props.key ?? null);
      if (current && !needed && !node.parentNode) current.replaceWith(node);
      else parent.insertBefore(node, current ?? null);
    }
    if (child.tag) updateNode(node, child);
    else if (node.data !== child) node.data = child;
  });
  while (parent.childNodes.length > desired.length) parent.lastChild.remove();
}

function canReuse(node, child) {
  if (!child.tag) return node?.nodeType === Node.TEXT_NODE;
  const before = virtualNodes.get(node);
  return before?.tag === child.tag && before.props.key === child.props.key;
}

function createNode(parent, child) {
  if (!child.tag) return document.createTextNode(child);
  const isSvg = child.tag === "svg" || parent.namespaceURI === SVG;
  return isSvg ? document.createElementNS(SVG, child.tag) : document.createElement(child.tag);
}

function updateNode(node, element) {
  const before = virtualNodes.get(node)?.props ?? {};
  virtualNodes.set(node, element);
  const { value, ...props } = element.props;
  for (const name of new Set([...Object.keys(before), ...Object.keys(props)])) {
    const desired = props[name];
    if (name === "key" || name === "value") continue;
    if (name === "checked") node.checked = Boolean(desired);
    else if (desired === before[name]) continue;
    else if (name.startsWith("on")) node[name] = desired ?? null;
    else if (name === "style") Object.assign(node.style, desired);
    else if (desired === undefined || desired === null || desired === false) node.removeAttribute(name);
    else node.setAttribute(name, desired === true ? "" : desired);
  }
  patch(node, element.children);
  // Do not overwrite an input while the user is typing in it.
  const isBeingEdited = node === document.activeElement && node.matches("input");
  if (value !== undefined && !isBeingEdited && node.value !== String(value)) node.value = value;
}
