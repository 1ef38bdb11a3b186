// The dialog that edits one setting. It replaces only a value that it has shown to the operator.

import { byId, element, show } from "./elements.js";
import { tell, tellError } from "./messages.js";
import { ask } from "./session.js";

const dialog = byId("editor");

// Resolves when the dialog has closed: to "saved", "deleted" or "left unchanged", or to "" if it was cancelled.
// A save cannot be called back. If the dialog is closed during one, this calls `onLateSave`, and settles as the save does.
export async function edit(setting, onLateSave) {
  const { id, name, type, default: initial, choices, text, is_secret } = setting;
  const input = is_secret ? secretField() : choices.length ? choiceOf(choices, text) : textOf(text ?? "");
  let [stored, outcome, saving] = [setting, "", null];
  const isOpen = () => dialog.open && input.isConnected;
  const offerReset = () => (byId("editor-reset").hidden = stored.value === null || (initial === null && type !== ""));
  const finish = (result) => {
    outcome = result;
    if (isOpen()) dialog.close();
  };
  // Shows the value that got in the way. Only then may the next attempt replace it.
  const showCurrent = async () => {
    const current = await ask("current-setting", { id }).catch(() => null);
    if (!current || !isOpen()) return;
    stored = current;
    offerReset();
    show("editor-current", "It is now ", current.value === null ? "not set" : element("code", current.value || '""'), ". Try again to replace that.");
  };
  const send = async (value) => {
    tell("editor-error", () => ["warn", "Saving…"]);
    show("editor-current");
    try {
      await ask("setting", { id, digest: stored.digest, value });
      finish(value === null ? "deleted" : "saved");
    } catch (error) {
      if (error.isOutage) error.message += " The change may have been stored all the same. It is safe to try again.";
      if (error.isConflict) await showCurrent();
      if (!isOpen()) throw error;
      tellError("editor-error", name, error);
    } finally {
      saving = null;
    }
  };
  const save = (value) => (saving ??= send(value));
  input.id = "editor-value";
  input.oninput = () => saving || tell("editor-error");
  byId("editor-value").replaceWith(input);
  show("editor-name", name);
  show(
    "editor-note",
    type && `Type: ${type}. `,
    initial !== null && ["Default: ", element("code", initial), ". "],
    !choices.length && "Write JSON; text needs no quotes. ",
    stored.value !== null && text === null && `The stored value is ${is_secret ? "a secret" : "too long, or not text"}: enter a new one, or leave the field empty to keep it.`,
  );
  offerReset();
  byId("editor-reset").onclick = () => {
    if (!stored.is_secret || confirm(`Delete the secret ${name}, and use the default instead?`)) save(null);
  };
  byId("editor-form").onsubmit = (event) => {
    event.preventDefault();
    if (saving) return;
    if (text === null && !input.value) finish("left unchanged");
    else save(input.value);
  };
  dialog.showModal();
  input.focus();
  await new Promise((resolve) => dialog.addEventListener("close", resolve, { once: true }));
  if (saving) {
    onLateSave();
    await saving;
  }
  return outcome;
}

const secretField = () => Object.assign(element("input"), { type: "password", autocomplete: "new-password" });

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
  for (const id of ["editor-name", "editor-note", "editor-current"]) show(id);
  tell("editor-error");
});
