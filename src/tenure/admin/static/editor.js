// The dialog that edits one setting. It works on the value that the page listed when the dialog was opened.

import { byId, element, show } from "./elements.js";
import { tell, tellError } from "./messages.js";
import { ask } from "./session.js";

const dialog = byId("editor");

// Resolves when the dialog closes: to "saved", "deleted" or "left unchanged", or to "" if it was cancelled.
export function edit({ id, name, type, default: initial, choices, text, value, digest, is_secret }) {
  const input = choices.length ? choiceOf(choices, text) : textOf(text ?? "");
  let [outcome, saving] = ["", null];
  const finish = (result) => {
    outcome = result;
    if (input.isConnected) dialog.close();
  };
  const save = (value) =>
    (saving ??= ask("setting", { id, digest, value })
      .then(() => finish(value === null ? "deleted" : "saved"))
      .catch((error) => input.isConnected && tellError("editor-error", name, error))
      .finally(() => (saving = null)));
  input.id = "editor-value";
  input.oninput = () => tell("editor-error");
  byId("editor-value").replaceWith(input);
  show("editor-name", name);
  show(
    "editor-note",
    type && `Type: ${type}. `,
    initial !== null && ["Default: ", element("code", initial), ". "],
    !choices.length && "Write JSON; text needs no quotes. ",
    value !== null && text === null && `The stored value is ${is_secret ? "a secret" : "too long, or not text"}: enter a new one, or leave the field empty to keep it.`,
  );
  byId("editor-reset").hidden = value === null || (initial === null && type !== "");
  byId("editor-reset").onclick = () => save(null);
  byId("editor-form").onsubmit = (event) => {
    event.preventDefault();
    if (text === null && !input.value) finish("left unchanged");
    else save(input.value);
  };
  dialog.showModal();
  input.focus();
  return new Promise((resolve) => dialog.addEventListener("close", () => resolve(outcome), { once: true }));
}

// If the stored value is none of the choices, nothing is selected, so the user must choose before saving.
function choiceOf(choices, current) {
  const select = element("select", choices.map((choice) => new Option(choice, choice)));
  select.required = true;
  select.value = choices.find((choice) => choice === current?.trim()) ?? JSON.stringify(current);
  return select;
}

function textOf(text) {
  const input = element(text.length > 60 || /[\r\n]/.test(text) ? "textarea" : "input");
  Object.assign(input, { value: text, spellcheck: false, autocapitalize: "off", autocomplete: "off" });
  return input;
}

byId("editor-cancel").onclick = () => dialog.close();
dialog.addEventListener("close", () => {
  byId("editor-value").replaceWith(Object.assign(element("input"), { id: "editor-value" }));
  for (const id of ["editor-name", "editor-note"]) show(id);
  tell("editor-error");
});
