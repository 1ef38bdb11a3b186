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
  update(byId(id), element("div", ...children));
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

export function styled(node, style) {
  Object.assign(node.style, style);
  return node;
}

export const percent = (share) => `${(100 * Math.min(1, share)).toFixed(1)}%`;
export const meter = (share) => element("div.meter", styled(element("div"), { width: percent(share) }));
export const bars = (shares) => element("div.bars", shares.map((share) => styled(element("div"), { height: percent(share) })));

export function table(headings, rows) {
  const cell = (content, column) => {
    const node = element("td", element("div", content));
    node.dataset.heading = headings[column];
    return node;
  };
  return element(
    "table",
    element("thead", element("tr", headings.map((heading) => element("th", heading)))),
    element("tbody", rows.map((row) => element("tr", row.map(cell)))),
  );
}

export const number = (value) => value.toLocaleString("en");
export const counted = (count, one, many = `${one}s`) => `${number(count)} ${count === 1 ? one : many}`;

function scaled(value, units) {
  const [unit, size] = units.find(([, size, from = size]) => value >= from) ?? units.at(-1);
  return `${Number((value / size).toFixed(value < 10 * size ? 1 : 0))}\u00a0${unit}`;
}

export const bytes = (count) => scaled(count, [["TiB", 2 ** 40], ["GiB", 2 ** 30], ["MiB", 2 ** 20], ["KiB", 2 ** 10], ["B", 1]]);

export const duration = (seconds) =>
  scaled(seconds, [["days", 86400, 172800], ["h", 3600, 7200], ["min", 60, 120], ["s", 1], ["ms", 1e-3], ["µs", 1e-6], ["ns", 1e-9]]);
