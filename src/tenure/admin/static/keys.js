// The list of keys, with switches for flags. Keys are loaded only on request, so a switch never moves under the
// pointer.

import { byId, bytes, counted, duration, element, number, show, table } from "./elements.js";
import { ask, token } from "./session.js";

const TYPING_MS = 150;
let listing = null; // the keys on display
let latestRequest = 0;
let typing;

export async function showKeysOnce() {
  if (!listing) await loadKeys(0);
}

export function clearKeys() {
  listing = null;
  for (const id of ["key-rows", "key-message"]) show(id);
}

function tell(message, tone = "") {
  byId("key-message").className = `message ${tone}`;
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
    total && `Keys ${number(offset + 1)} to ${number(end)} of ${number(total)}, as this machine had them at ${new Date().toLocaleTimeString()}.`,
    !token() && keys.some((key) => key.flag) && " To switch flags here, give this endpoint an admin token.",
  );
  const options = databases.flatMap((count, id) =>
    count || id === database ? new Option(`Database ${id}: ${counted(count, "key")}`, id, false, id === database) : [],
  );
  byId("database").replaceChildren(...options);
  byId("database").hidden = options.length === 1 && database === 0;
  byId("paging").hidden = total <= page_size;
  byId("previous").disabled = offset === 0;
  byId("next").disabled = end === total;
}

const expiry = ({ ttl_ms }) => (ttl_ms === null ? "never" : `in ${duration(ttl_ms / 1000)}`);

function typeOf({ type, size, flag }) {
  if (flag) return "flag";
  return [type, size !== null && element("span.note", `, ${type === "string" ? bytes(size) : counted(size, "item")}`)];
}

function valueOf(key) {
  if (key.type === "stream") return element("span.note", "Read it with XRANGE.");
  return key.flag && token() ? flagSwitch(key, listing.database) : element("code", key.value);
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

byId("search").onsubmit = (event) => {
  event.preventDefault();
  clearTimeout(typing);
  loadKeys(byId("prefix").value === listing?.prefix ? listing.offset : 0);
};
byId("search").oninput = () => {
  clearTimeout(typing);
  typing = setTimeout(loadKeys, TYPING_MS, 0);
};
byId("previous").onclick = () => loadKeys(listing.offset - listing.page_size);
byId("next").onclick = () => loadKeys(listing.offset + listing.page_size);
