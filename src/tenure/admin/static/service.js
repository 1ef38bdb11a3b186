// Schedules, settings, limits and locks. Every update may redraw their rows, so all their buttons share one handler.

import { edit } from "./editor.js";
import { byId, duration, element, number, show, table } from "./elements.js";
import { ask, token } from "./session.js";

const SECTIONS = ["schedule", "setting", "limit", "lock"];
const NEEDS_TOKEN = "here, give this endpoint an admin token.";
const DATE = { month: "short", day: "numeric", hour: "numeric", minute: "2-digit", timeZoneName: "short" };
let shown = null;
let latestRequest = 0;

// Loads and shows the service's state. Returns that state, or null after an error.
export async function loadService() {
  const request = ++latestRequest;
  try {
    const service = await ask("service", {});
    if (request !== latestRequest) return shown;
    shown = service;
    show("service-error");
    showSchedules(service);
    showSettings(service);
    showLimits(service.limits);
    showLocks(service.locks);
    return service;
  } catch (error) {
    show("service-error", `The state of the service could not be loaded: ${error.message}`);
    return null;
  }
}

export function clearService() {
  shown = null;
  byId("editor").close();
  for (const name of SECTIONS) show(`${name}-rows`);
  for (const id of ["schedule-message", "setting-message", "lock-message"]) show(id);
}

function button(text, action, { id, name }) {
  const node = element("button", text);
  Object.assign(node.dataset, { action, id });
  node.setAttribute("aria-label", `${text}: ${name}`);
  return node;
}

const span = (seconds) => duration(Math.max(1, Math.round(seconds)));
const holder = ({ pid, host }) => pid !== null && `process ${pid} on ${host}`;
// A button names the lock and its fencing token, so that a click cannot revoke the lock's next holder.
const holding = (lock) => `${lock.id}:${lock.token}`;
const firstOf = (rows, { total }, what) => total > rows.length && element("p.note", `These are the first ${rows.length} of ${number(total)} ${what}.`);
const troubleFirst = (rows, isTrouble) => [...rows.filter(isTrouble), ...rows.filter((row) => !isTrouble(row))];

// `now` is the group's time, so relative times are right even if the browser's clock is wrong.
function instant(at, now) {
  const date = new Date(1000 * at).toLocaleString([], DATE);
  return [at > now ? `in ${span(at - now)}` : `${span(now - at)} ago`, element("span.note.line", date)];
}

function showSchedules({ schedules, now }) {
  const rows = troubleFirst(schedules, (one) => one.is_failing || one.is_late).map((one) => [
    [element("code", one.name), element("span.note.line", timetable(one))],
    one.last_run === null ? "never" : instant(one.last_run, now),
    outcome(one, now),
    nextRun(one, now),
    one.is_requested ? element("span.note", "a run is requested") : token() && button("Run now", "run", one),
  ]);
  byId("schedules").hidden = !rows.length;
  show("schedule-rows", table(["Job", "Last run", "Result", "Next run", ""], rows), !token() && element("p.note", `To start a run ${NEEDS_TOKEN}`));
}

function nextRun({ next_run, state, is_late }, now) {
  if (next_run === null) return "unknown";
  if (next_run > now) return instant(next_run, now);
  if (is_late) return [element("strong.warn", "late: "), "due ", ...instant(next_run, now)];
  return state === "running" ? "after this one" : "now";
}

function timetable({ every, tz }) {
  if (every === null) return "";
  if (tz !== null) return `${every}, ${tz}`;
  const seconds = parseFloat(every);
  const [size, unit] = [[86400, "d"], [3600, "h"], [60, "min"]].find(([size]) => seconds % size === 0) ?? [1, "s"];
  return `every ${seconds / size} ${unit}`;
}

function outcome({ state, is_failing, error, duration_s, last_success, process }, now) {
  const took = duration_s !== null && element("span.note", ` after ${duration(duration_s || 0.001)}`);
  const success = element("span.note.line", last_success === null ? "No success is recorded." : `The last success was ${span(now - last_success)} ago.`);
  if (state === "new") return element("span.note", "has not run yet");
  if (state === "done") return [element("span.badge.ok", "succeeded"), took];
  if (state === "failed") return [element("span.badge.bad", "failed"), took, element("code.line.bad", error), success];
  return [element("span.badge", "running"), process && element("span.note.line", holder(process)), is_failing && element("span.line.bad", "The run before it has failed.")];
}

function showSettings({ settings }) {
  const rows = troubleFirst(settings, (one) => one.error).map((one) => [
    [element("code", one.name), element("span.note.line", one.type)],
    [
      one.value === null ? element("span.note", "not set") : element("code", one.value || '""'),
      one.error && [" ", element("span.badge.bad", "invalid"), element("span.line.bad", one.error.replace(/^the setting .*? is invalid, and its field/, "The field"))],
    ].flat(),
    one.default === null ? element("span.note", one.type ? "none" : "unknown") : element("code", one.default),
    token() && button("Edit", "edit", one),
  ]);
  byId("settings").hidden = !rows.length;
  show("setting-rows", table(["Setting", "Value", "Default", ""], rows), !token() && element("p.note", `To edit settings ${NEEDS_TOKEN}`));
}

function showLimits(listing) {
  const rows = listing.limits.map((one) => [element("code", one.key), `${number(one.limit)} in ${duration(one.per_s)}`, `${span(one.ago_s)} ago`]);
  const none = element("p.note", "No rate limit has refused a request in the last minute.");
  show("limit-rows", rows.length ? table(["Key", "Limit", "Reported"], rows) : none, firstOf(rows, listing, "limits"));
}

function showLocks(listing) {
  const rows = listing.locks.map((one) => [
    [element("code", one.name), one.kind !== "lock" && element("span.note", ` (${one.kind})`)],
    [holder(one), one.holder && element("code.note.line", one.holder)],
    one.age_s === null ? "unknown" : `${span(one.age_s)} ago`,
    String(one.token),
    `in ${duration(one.ttl_ms / 1000)}`,
    one.is_revoked ? element("span.badge.bad", "revoked") : token() && button("Revoke", "revoke", { id: holding(one), name: one.name }),
  ]);
  const headings = ["Lock", "Holder", "Since", "Fencing token", "Expires", ""];
  show("lock-rows", rows.length ? table(headings, rows) : element("p.note", "No lock is held."), firstOf(rows, listing, "locks"));
}

function tell(id, message, tone) {
  byId(id).className = `message ${tone}`;
  show(id, message);
}

async function run({ id, name }) {
  if (!confirm(`Run ${name} now?`)) return;
  try {
    await ask("run", { id });
    tell("schedule-message", `A run of ${name} was requested.`, "good");
  } catch (error) {
    tell("schedule-message", `${name}: ${error.message}`, "bad");
  }
}

async function revoke(lock) {
  if (!lock || !confirm(`Revoke ${lock.name} from the holder with token ${lock.token}? Its code may go on running.`)) return;
  try {
    await ask("revoke", { id: lock.id, token: lock.token });
    tell("lock-message", `${lock.name} was revoked. It passes on when it expires.`, "good");
  } catch (error) {
    tell("lock-message", `${lock.name}: ${error.message}`, "bad");
  }
}

byId("service").onclick = async ({ target }) => {
  const { action, id } = target.dataset;
  const row = (rows) => rows.find((one) => one.id === id);
  if (action === "run") await run(row(shown.schedules));
  else if (action === "revoke") await revoke(shown.locks.locks.find((one) => holding(one) === id));
  else if (action === "edit") tell("setting-message", await edit(row(shown.settings)), "good");
  if (action && token()) await loadService();
};
