// Describes elements, and changes the document to match. Elements that stay keep their focus, selection and scroll position.
// A string is always a text node: nothing here parses markup.

const SVG = "http://www.w3.org/2000/svg";
const described = new WeakMap();

/** `h("a.button", { href }, "text")`. Children may be nested lists; null and false are left out. */
export function h(selector, ...rest) {
  const [tag, ...classes] = selector.split(".");
  const first = rest[0];
  const hasProps = first && typeof first === "object" && !Array.isArray(first) && !first.tag;
  const props = hasProps ? { ...rest.shift() } : {};
  props.class = [...classes, props.class].filter(Boolean).join(" ") || null;
  return { tag, props, children: flat(rest) };
}

// What is left out keeps its place as an empty text, so that its siblings are not made anew when it comes and goes.
const flat = (children) => children.flat(Infinity).map((child) => (child?.tag ? child : child === 0 ? "0" : String(child || "")));

export function patch(parent, ...children) {
  const wanted = flat(children);
  const keys = new Set(wanted.map((child) => child.props?.key));
  const keyed = new Map();
  for (const node of [...parent.childNodes]) {
    const key = described.get(node)?.props.key;
    if (key !== undefined && keys.has(key)) keyed.set(key, node);
    else if (key !== undefined) node.remove();
  }
  wanted.forEach((child, index) => {
    const there = parent.childNodes[index];
    const key = child.props?.key;
    let node = key === undefined ? there : keyed.get(key);
    if (!fits(node, child)) node = create(parent, child);
    if (node !== there) {
      const needed = keys.has(described.get(there)?.props.key ?? null);
      if (there && !needed && !node.parentNode) there.replaceWith(node);
      else parent.insertBefore(node, there ?? null);
    }
    if (child.tag) update(node, child);
    else if (node.data !== child) node.data = child;
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}

function fits(node, child) {
  if (!child.tag) return node?.nodeType === Node.TEXT_NODE;
  const before = described.get(node);
  return before?.tag === child.tag && before.props.key === child.props.key;
}

function create(parent, child) {
  if (!child.tag) return document.createTextNode(child);
  const isSvg = child.tag === "svg" || parent.namespaceURI === SVG;
  return isSvg ? document.createElementNS(SVG, child.tag) : document.createElement(child.tag);
}

function update(node, element) {
  const before = described.get(node)?.props ?? {};
  described.set(node, element);
  const { value, ...props } = element.props;
  for (const name of new Set([...Object.keys(before), ...Object.keys(props)])) {
    const wanted = props[name];
    if (name === "key" || name === "value") continue;
    if (name === "checked") node.checked = Boolean(wanted);
    else if (wanted === before[name]) continue;
    else if (name.startsWith("on")) node[name] = wanted ?? null;
    else if (name === "style") Object.assign(node.style, wanted);
    else if (wanted === undefined || wanted === null || wanted === false) node.removeAttribute(name);
    else node.setAttribute(name, wanted === true ? "" : wanted);
  }
  patch(node, element.children);
  // What a person is typing stays.
  const typed = node === document.activeElement && node.matches("input");
  if (value !== undefined && !typed && node.value !== String(value)) node.value = value;
}
