// Builds elements. Every text enters the page here, as a text node and never as markup.

export const findById = (id) => document.getElementById(id);

// Matches control characters, zero-width characters, and those that reverse the direction of text.
const INVISIBLE = /(?![\n\t]|\r\n|\u200d\p{Extended_Pictographic})[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/gu;
const nameCharacter = (character) => `‹U+${character.codePointAt(0).toString(16).toUpperCase().padStart(4, "0")}›`;

function prepareChildren(children) {
  const present = children.flat(Infinity).filter((child) => child || child === 0);
  return present.map((child) => (child instanceof Node ? child : String(child).replace(INVISIBLE, nameCharacter)));
}

function equip(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") element[name] = value;
    else element.setAttribute(name, value);
  }
  for (const child of prepareChildren(children)) element.append(child);
  return element;
}

export const make = (tag, attributes = {}, ...children) => equip(document.createElement(tag), attributes, children);
export const makeSvg = (tag, attributes, ...children) =>
  equip(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

/** Replaces the content of `parent`, unless it is unchanged. Focus returns to the element with the same data-key. */
export function fill(parent, ...children) {
  const fresh = prepareChildren(children).map((child) => (child instanceof Node ? child : new Text(child)));
  const old = parent.childNodes;
  if (old.length === fresh.length && fresh.every((node, at) => node.isEqualNode(old[at]))) return;
  const key = parent.contains(document.activeElement) && document.activeElement.dataset.key;
  parent.replaceChildren(...fresh);
  if (key) parent.querySelector(`[data-key="${CSS.escape(key)}"]`)?.focus({ preventScroll: true });
}

/** Moves the focus by arrow keys within a row or list of buttons, which is a single tab stop. */
export function moveFocus(event) {
  const { previousElementSibling: before, nextElementSibling: after } = event.target;
  const next = { ArrowLeft: before, ArrowUp: before, ArrowRight: after, ArrowDown: after }[event.key];
  if (next === undefined) return;
  event.preventDefault();
  event.stopPropagation();
  next?.focus();
}

export function showTrouble(...words) {
  fill(findById("trouble"), words);
  findById("trouble").hidden = !words.length;
}

export const formatCount = (count) => count.toLocaleString("en");

export function nameCycle(cycle) {
  if (!cycle) return "start";
  return Number.isInteger(cycle) ? `cycle ${cycle}` : `within cycle ${Math.ceil(cycle)}`;
}
