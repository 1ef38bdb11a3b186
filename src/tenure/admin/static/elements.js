// Builds the page's elements and formats its numbers. Strings always become text nodes, never markup.

export const byId = (id) => document.getElementById(id);

// element("p.note", "text", child): a tag with its classes. Children that are not truthy are left out.
export function element(selector, ...children) {
  const [tag, ...classes] = selector.split(".").filter(Boolean);
  const node = document.createElement(tag);
  node.classList.add(...classes);
  node.append(...children.flat().filter(Boolean));
  return node;
}

// Replaces only what has changed, so that selected text stays selected and screen readers do not repeat themselves.
// For content without event handlers.
export function show(id, ...children) {
  keepingFocus(byId(id), () => update(byId(id), element("div", ...children)));
}

// Runs `redraw`. If the focus was in a table row within `container`, it stays with that row, wherever the row moves.
export function keepingFocus(container, redraw) {
  const focused = document.activeElement;
  const row = container.contains(focused) && focused.closest("tr");
  const { top, bottom } = row ? row.getBoundingClientRect() : {};
  redraw();
  // Scroll along with the row only if the operator has not scrolled away from it.
  if (row && !focused.isConnected) focusRow(container, row.dataset.id, focused.dataset.action, bottom < 0 || top > innerHeight);
}

// Focuses a row's button for `action`. Falls back to the row, or to the container if the row is gone.
export function focusRow(container, id, action, preventScroll = false) {
  const row = [...container.querySelectorAll("tr")].find((one) => one.dataset.id === id);
  const target = [...(row?.querySelectorAll("button") ?? [])].find((one) => one.dataset.action === action) ?? row ?? container;
  target.focus({ preventScroll: preventScroll || !row });
}

export function button(action, name) {
  const node = element("button", action);
  node.dataset.action = action;
  node.setAttribute("aria-label", `${action}: ${name}`);
  return node;
}

function update(target, wanted) {
  const children = [...wanted.childNodes];
  while (target.childNodes.length > children.length) target.lastChild.remove();
  children.forEach((child, index) => {
    const old = target.childNodes[index];
    if (!old) target.append(child);
    else if (old.cloneNode().isEqualNode(child.cloneNode())) update(old, child);
    else old.replaceWith(child);
  });
}

export const linkTo = (href, text) => Object.assign(element("a", text), { href });

export function styled(node, style) {
  Object.assign(node.style, style);
  return node;
}

export const percent = (share) => `${(100 * Math.min(1, share)).toFixed(1)}%`;
export const meter = (share) => element("div.meter", styled(element("div"), { width: percent(share) }));
export const bars = (shares) => element("div.bars", shares.map((share) => styled(element("div"), { height: percent(share) })));

// One row for each of `items`. `cells(item)` returns the row's contents, and `item.id` identifies the row.
export function table(headings, items, cells) {
  const cell = (content, column) => {
    const node = element("td", element("div", content));
    node.dataset.heading = headings[column];
    return node;
  };
  const row = (item) => {
    const node = Object.assign(element("tr", cells(item).map(cell)), { tabIndex: -1 });
    node.dataset.id = item.id ?? "";
    return node;
  };
  return element(
    "table",
    element("thead", element("tr", headings.map((heading) => element("th", heading)))),
    element("tbody", items.map(row)),
  );
}

export const number = (value) => value.toLocaleString("en");
export const listOf = (items) => new Intl.ListFormat("en-GB").format(items.map(String));
export const counted = (count, one, many = `${one}s`) => `${number(count)} ${count === 1 ? one : many}`;

function scaled(value, units) {
  const [unit, size] = units.find(([, size, from = size]) => value >= from) ?? units.at(-1);
  return `${Number((value / size).toFixed(value < 10 * size ? 1 : 0))}\u00a0${unit}`;
}

export const bytes = (count) => scaled(count, [["TiB", 2 ** 40], ["GiB", 2 ** 30], ["MiB", 2 ** 20], ["KiB", 2 ** 10], ["B", 1]]);

export const duration = (seconds) =>
  scaled(seconds, [["days", 86400, 172800], ["h", 3600, 7200], ["min", 60, 120], ["s", 1], ["ms", 1e-3], ["µs", 1e-6], ["ns", 1e-9]]);
