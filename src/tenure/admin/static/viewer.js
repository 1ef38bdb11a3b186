// The dialog that shows the whole value of a key. A large value is loaded a part at a time.

import { byId, show } from "./elements.js";
import { tell, tellError } from "./messages.js";
import { ask } from "./session.js";

const dialog = byId("viewer");
let opened = null;

// Resolves when the dialog closes.
export function view({ id, name }, database = 0) {
  opened = { id, name, database, text: "", next: {}, isExact: true, loading: null };
  show("viewer-name", name);
  byId("viewer-more").hidden = true;
  dialog.showModal();
  loadPart(opened);
  return new Promise((resolve) => dialog.addEventListener("close", resolve, { once: true }));
}

// Resolves to whether the part was loaded.
function loadPart(value) {
  const { id, name, database, next } = value;
  const add = (part) => {
    if (value !== opened) return false;
    Object.assign(value, { text: value.text + part.text, next: part.next, isExact: value.isExact && part.is_exact });
    byId("viewer-text").append(part.text);
    if (!part.next && document.activeElement === byId("viewer-more")) byId("viewer-text").focus();
    byId("viewer-more").hidden = !part.next;
    tell("viewer-message", () => !value.isExact && ["warn", "Bytes that are not UTF-8 are shown as \\xNN."]);
    return true;
  };
  return (value.loading ??= ask("value", { id, database, ...next })
    .then(add, (error) => void (value === opened && tellError("viewer-message", name, error)))
    .finally(() => (value.loading = null)));
}

byId("viewer-more").onclick = () => loadPart(opened);
byId("viewer-copy").onclick = async () => {
  const value = opened;
  while (value.next) if (!(await loadPart(value))) return;
  try {
    await navigator.clipboard.writeText(value.text);
    tell("viewer-message", () => ["good", "The whole value was copied."]);
  } catch {
    // Browsers offer the clipboard only over HTTPS and on localhost.
    getSelection().selectAllChildren(byId("viewer-text"));
    tell("viewer-message", () => ["warn", "The whole value is selected. Press Ctrl+C or ⌘C to copy it."]);
  }
};
byId("viewer-close").onclick = () => dialog.close();
dialog.addEventListener("close", () => {
  opened = null;
  for (const id of ["viewer-name", "viewer-text"]) show(id);
  tell("viewer-message");
});
