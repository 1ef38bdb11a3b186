// Shows either the stored data, or the form that asks for the token.

import { byId, show } from "./elements.js";
import { clearKeys, showKeysOnce } from "./keys.js";
import { clearService, loadService } from "./service.js";
import { forgetToken, keepToken, session, token } from "./session.js";

let refused = false;
let neededToken = null;

function lock(reason = "Enter the admin token to see schedules, settings, limits, locks and keys, and to change them.", askForToken = true) {
  forgetToken();
  refused = true;
  for (const dialog of document.querySelectorAll("dialog")) dialog.close();
  clearService();
  clearKeys();
  show("gate-reason", reason);
  byId("sign-in").hidden = !askForToken;
  byId("gate").hidden = false;
  for (const id of ["service", "keys", "sign-out"]) byId(id).hidden = true;
}

async function load() {
  const service = await loadService();
  if (refused) return;
  byId("service").hidden = false;
  if (byId("gate").contains(document.activeElement)) byId("service").focus({ preventScroll: true });
  byId("gate").hidden = true;
  byId("sign-out").hidden = !token();
  if (!service) return;
  byId("keys").hidden = !service.has_keys;
  if (service.has_keys) await showKeysOnce(service.missing_groups);
}

export async function refreshContents(group) {
  if (group.needs_token !== neededToken) refused = false; // the endpoint was restarted with or without a token
  neededToken = group.needs_token;
  if (refused) return;
  if (group.needs_token && !token()) return lock();
  await load();
}

session.addEventListener("refused", ({ detail }) => lock(detail.reason, detail.askForToken));
// The browser may keep a page that it leaves, and show it again as it was.
addEventListener("pagehide", ({ persisted }) => persisted && token() && lock());
// A link to another member's page takes this tab where "Forget the token" cannot reach this page's copy.
window.navigation?.addEventListener("navigate", ({ destination }) => new URL(destination.url).origin !== location.origin && token() && lock());
byId("sign-in").onsubmit = async (event) => {
  event.preventDefault();
  const text = byId("token").value.trim();
  byId("token").value = "";
  if (!/^[!-~]+$/.test(text)) return lock("An admin token consists of ASCII characters, without spaces.");
  keepToken(text);
  refused = false;
  await load();
};
byId("sign-out").onclick = () => {
  lock();
  byId("token").focus();
};
