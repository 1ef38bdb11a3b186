// Keys, flags and locks, and the token that unlocks them. The token is kept for this tab only, and never in a cookie.

import { byId, bytes, counted, duration, element, number, show, table } from "./elements.js";

const TOKEN = "tenure-admin-token";
const TIMEOUT_MS = 15000;
const TYPING_MS = 150;
let listing = null; // the keys on display
let latestRequest = 0;
let refused = false;
let typing;

export function authorization() {
  const token = sessionStorage.getItem(TOKEN);
  return token ? { Authorization: `Bearer ${token}` } : {};
}

async function ask(route, request) {
  const token = sessionStorage.getItem(TOKEN);
  const response = await fetch(`page/${route}`, {
    method: "POST",
    headers: { "Content-Type": "application/json", ...authorization() },
    body: JSON.stringify(request),
    signal: AbortSignal.timeout(TIMEOUT_MS),
  });
  const answer = await response.json();
  if (token !== sessionStorage.getItem(TOKEN)) throw new Error("the token was changed meanwhile");
  if (response.status === 401) lock("That is not this member’s admin token.");
  if (response.status === 403) lock(answer.error.message, { askForToken: false });
  if (!response.ok) throw new Error(answer.error.message);
  return answer;
}

function lock(reason = "Enter the admin token to see keys and locks, and to switch flags.", { askForToken = true } = {}) {
  sessionStorage.removeItem(TOKEN);
  refused = true;
  listing = null;
  for (const id of ["key-rows", "lock-rows", "key-message"]) show(id);
  show("gate-reason", reason);
  byId("sign-in").hidden = !askForToken;
  byId("gate").hidden = false;
  byId("contents").hidden = true;
}

// Locks follow the page's updates. Keys are loaded only on request, so that a switch never moves under the pointer.
export async function refreshContents(group) {
  if (refused) return;
  if (group.needs_token && !sessionStorage.getItem(TOKEN)) return lock();
  byId("sign-out").hidden = !group.needs_token;
  if (!listing) await loadKeys(0);
  if (listing) await loadLocks();
}

function tell(message, tone = "") {
  byId("key-message").className = tone;
  show("key-message", message);
}

async function loadKeys(offset) {
  const request = ++latestRequest;
  const query = { prefix: byId("prefix").value, database: Number(byId("database").value), offset };
  try {
    const answer = await ask("keys", query);
    if (request !== latestRequest) return;
    if (offset && offset >= answer.total) return loadKeys(0);
    listing = { ...answer, ...query };
    showKeys();
  } catch (error) {
    tell(`The keys could not be loaded: ${error.message}`, "bad");
  }
}

function showKeys() {
  const { keys, total, offset, page_size, databases, database } = listing;
  const end = Math.min(total, offset + page_size);
  const rows = keys.map((key) => [element("code", key.name), typeOf(key), expiry(key), valueOf(key)]);
  tell("");
  byId("key-rows").replaceChildren(rows.length ? table(["Key", "Type", "Expires", "Value"], rows) : "No keys found.");
  show(
    "key-count",
    total && `Keys ${number(offset + 1)} to ${number(end)} of ${number(total)}, as this member had them at ${new Date().toLocaleTimeString()}.`,
    !sessionStorage.getItem(TOKEN) && keys.some((key) => key.flag) && " To switch flags here, give the member an admin token.",
  );
  const options = databases.flatMap((count, id) =>
    count || id === database ? new Option(`Database ${id}: ${counted(count, "key")}`, id, false, id === database) : [],
  );
  byId("database").replaceChildren(...options);
  byId("database").hidden = options.length === 1 && database === 0;
  byId("paging").hidden = total <= page_size;
  byId("previous").disabled = offset === 0;
  byId("next").disabled = end === total;
  byId("gate").hidden = true;
  byId("contents").hidden = false;
}

const expiry = ({ ttl_ms }) => (ttl_ms === null ? "never" : `in ${duration(ttl_ms / 1000)}`);

function typeOf({ type, size, flag }) {
  if (flag) return "flag";
  return [type, size !== null && element("span.note", `, ${type === "string" ? bytes(size) : counted(size, "item")}`)];
}

function valueOf(key) {
  if (key.type === "stream") return element("span.note", "Read it with XRANGE.");
  return key.flag && sessionStorage.getItem(TOKEN) ? flagSwitch(key, listing.database) : element("code", key.value);
}

function flagSwitch({ name, flag }, database) {
  const button = element("button");
  const draw = () => {
    button.textContent = flag.on;
    button.setAttribute("aria-checked", flag.on);
  };
  button.setAttribute("role", "switch");
  button.setAttribute("aria-label", name);
  button.onclick = async () => {
    if (button.ariaBusy) return;
    button.ariaBusy = "true";
    try {
      flag = await ask("flag", { database, key: flag.key, expected: flag.value });
      draw();
      tell(`${name} is now ${flag.on}.`, "good");
    } catch (error) {
      if (listing) await loadKeys(listing.offset);
      tell(`${name}: ${error.message}`, "bad");
    }
    button.ariaBusy = null;
  };
  draw();
  return button;
}

async function loadLocks() {
  try {
    const { locks, total, page_size } = await ask("locks", {});
    const rows = locks.map((one) => [
      [element("code", one.name), one.kind !== "lock" && element("span.note", ` (${one.kind})`)],
      [one.pid !== null && `process ${one.pid} on ${one.host} `, element("code", one.holder)],
      one.age_s === null ? "unknown" : `${duration(Math.ceil(one.age_s))} ago`,
      String(one.token),
      expiry(one),
    ]);
    show(
      "lock-rows",
      rows.length ? table(["Lock", "Holder", "Since", "Fencing token", "Expires"], rows) : "No lock is held.",
      total > page_size && element("p.note", `These are the first ${page_size} of ${number(total)} locks.`),
    );
  } catch (error) {
    show("lock-rows", `The locks could not be loaded: ${error.message}`);
  }
}

byId("sign-in").onsubmit = async (event) => {
  event.preventDefault();
  const token = byId("token").value.trim();
  byId("token").value = "";
  if (!/^[!-~]+$/.test(token)) return lock("An admin token consists of ASCII characters, without spaces.");
  sessionStorage.setItem(TOKEN, token);
  await loadKeys(0);
  refused = !sessionStorage.getItem(TOKEN);
  byId("prefix").focus();
};
byId("sign-out").onclick = () => {
  lock();
  byId("token").focus();
};
byId("search").onsubmit = (event) => {
  event.preventDefault();
  clearTimeout(typing);
  loadKeys(byId("prefix").value === listing.prefix ? listing.offset : 0);
};
byId("search").oninput = () => {
  clearTimeout(typing);
  typing = setTimeout(loadKeys, TYPING_MS, 0);
};
byId("previous").onclick = () => loadKeys(listing.offset - listing.page_size);
byId("next").onclick = () => loadKeys(listing.offset + listing.page_size);
