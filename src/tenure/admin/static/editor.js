// The dialog that edits one setting. It works on the value that the page listed when the dialog was opened.

import { byId, element, show } from "./elements.js";
import { ask } from "./session.js";

const dialog = byId("editor");

// Resolves when the dialog closes: to a sentence about the change, or to "" without one.
export function edit({ id, name, type, default: initial, choices, text, value, digest, is_secret }) {
  const input = choices.length ? choiceOf(choices, text ?? initial) : textOf(text ?? (value === null && !is_secret && isWhole(initial) ? initial : ""));
  let outcome = "";
  const save = async (value, sentence) => {
    try {
      await ask("setting", { id, digest, value });
      outcome = sentence;
      dialog.close();
    } catch (error) {
      show("editor-error", `${name}: ${error.message}`);
    }
  };
  input.id = "editor-value";
  byId("editor-value").replaceWith(input);
  show("editor-name", name);
  show("editor-note", type && `Type: ${type}. `, initial !== null && ["Default: ", element("code", initial), ". "], !choices.length && "Write JSON; text needs no quotes.");
  show("editor-error", value !== null && text === null && `The stored value is ${is_secret ? "a secret" : "too long, or no text"}. Saving replaces it.`);
  byId("editor-reset").hidden = value === null || (initial === null && type !== "");
  byId("editor-reset").onclick = () => save(null, `${name} was deleted, so its default applies.`);
  byId("editor-form").onsubmit = (event) => {
    event.preventDefault();
    save(input.value, `${name} was saved.`);
  };
  dialog.showModal();
  input.focus();
  return new Promise((resolve) => dialog.addEventListener("close", () => resolve(outcome), { once: true }));
}

// A long default is truncated for display. Such a default is not valid JSON, and must not be saved.
function isWhole(json) {
  try {
    return json !== null && JSON.parse(json) !== undefined;
  } catch {
    return false;
  }
}

// If the stored value is none of the choices, nothing is selected, so the user must choose before saving.
function choiceOf(choices, current) {
  const select = element("select", choices.map((choice) => new Option(choice)));
  select.required = true;
  select.value = choices.find((choice) => [current?.trim(), JSON.stringify(current)].includes(choice));
  return select;
}

function textOf(text) {
  const input = element(text.length > 60 || text.includes("\n") ? "textarea" : "input");
  Object.assign(input, { value: text, spellcheck: false, autocapitalize: "off", autocomplete: "off" });
  return input;
}

byId("editor-cancel").onclick = () => dialog.close();
dialog.addEventListener("close", () => {
  byId("editor-value").replaceWith(Object.assign(element("input"), { id: "editor-value" }));
  for (const id of ["editor-name", "editor-note", "editor-error"]) show(id);
});
