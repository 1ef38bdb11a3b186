// The dialog that edits one setting. It replaces only a value that it has shown to the operator.

import { byId, element, show } from "./elements.js";
import { tell, tellError } from "./messages.js";
import { ask } from "./session.js";

const dialog = byId("editor");

const MASK = "**********";
const OUTCOME_POLL_MS = 1000;
const UNKNOWN = "The change may have been stored all the same. This page will say so once it can find out.";

// Resolves when the dialog has closed. Its `outcome` is "saved", "deleted" or "left unchanged", or "" after cancelling.
// If the outcome of a save was unknown at first, `wasUnknown` is true, and `failure` explains any but a success.
// A save cannot be called back. If the dialog is closed before the outcome is known, this calls `onLateSave` with a
// function that describes the state of the save, and waits.
export async function edit(setting, onLateSave) {
  const { id, name, type, default: initial, choices, text, is_secret } = setting;
  const input = is_secret && text === null ? secretField() : choices.length ? choiceOf(choices, text) : textOf(text ?? "");
  let [stored, outcome, saving] = [setting, "", null];
  let [unanswered, searching, failure] = [null, null, ""]; // the last request, while its outcome is unknown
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
  const succeed = ({ value }) => finish(value === null ? "deleted" : "saved");
  const findOutcome = async (request) => {
    const isSaved = await askForOutcome(request, () => unanswered === request);
    if (unanswered !== request) return;
    unanswered = null;
    if (isSaved && (!isOpen() || request.value === null || input.value === request.value)) return succeed(request);
    const change = isSaved ? "the earlier value was saved, but not what you have typed since." : "the change was not saved.";
    const message = `${name}: ${isSaved === null ? "it is unknown whether this change was saved, because the setting has changed meanwhile. To be sure, save it again." : change}`;
    if (isOpen()) tell("editor-error", () => [isSaved ? "warn" : "bad", message]);
    else failure = message;
  };
  const send = async (value) => {
    tell("editor-error", () => ["warn", "Saving…"]);
    show("editor-current");
    const earlier = unanswered;
    const attempt = earlier?.value === value ? earlier.attempt : crypto.getRandomValues(new Uint32Array(4)).join();
    const request = { id, digest: stored.digest, value, attempt };
    unanswered = null;
    try {
      await ask("setting", request).catch((error) => {
        if (error.field !== "drops_secret" || !isOpen() || !confirm(`${name}: ${error.message}\n\nSave it anyway?`)) throw error;
        return ask("setting", { ...request, drops_secret: true });
      });
      succeed(request);
    } catch (error) {
      if (error.isOutage) {
        searching = findOutcome((unanswered = request));
        if (isOpen()) tell("editor-error", () => ["bad", `${name}: ${error.message} ${UNKNOWN}`]);
        return;
      }
      if (error.isConflict) await showCurrent();
      if (!isOpen()) throw error;
      tellError("editor-error", name, error);
    } finally {
      saving = null;
    }
  };
  const save = (value) => (saving ??= send(value));
  input.id = "editor-value";
  input.oninput = () => saving || unanswered || tell("editor-error");
  byId("editor-value").replaceWith(input);
  show("editor-name", name);
  show(
    "editor-note",
    type && `Type: ${type}. `,
    initial !== null && ["Default: ", element("code", initial), ". "],
    !choices.length && "Write JSON; text needs no quotes. ",
    stored.value !== null && text === null && `The stored value is ${is_secret ? "a secret" : "too long, or not text"}: enter a new one, or leave the field empty to keep it.`,
    (stored.is_hidden || text?.includes(MASK)) && text !== null && `Secrets are hidden, so enter each again in place of its ${MASK}.`,
  );
  offerReset();
  byId("editor-reset").onclick = () => {
    if (!(stored.is_secret || stored.is_hidden) || confirm(`Delete the secret ${name}, and use the default instead?`)) save(null);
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
  if (saving || unanswered) {
    onLateSave(() => (unanswered ? `${name}: the store did not answer. ${UNKNOWN}` : `${name} is still being saved…`));
    await saving;
    if (unanswered) await searching;
  }
  return { outcome, failure, wasUnknown: searching !== null };
}

// Resolves to whether the request has saved its value, or to null if that cannot be known. It waits out an outage.
async function askForOutcome(request, isWanted) {
  while (isWanted()) {
    await new Promise((resolve) => setTimeout(resolve, OUTCOME_POLL_MS));
    try {
      return (await ask("setting-outcome", request)).was_saved;
    } catch (error) {
      if (!error.isOutage) return null;
    }
  }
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
