// Schedules, settings, limits, locks and problems. Every update may redraw their rows, so all buttons share one handler.

import { edit } from "./editor.js";
import { button, byId, duration, element, focusRow, number, show, table } from "./elements.js";
import { asFarAsKnown, missingNote } from "./groups.js";
import { briefly, loadAfterOutage, review, tell, tellError, workingMs } from "./messages.js";
import { pager } from "./paging.js";
import { ask, token } from "./session.js";
import { view } from "./viewer.js";

const SECTIONS = { schedule: "Jobs", setting: "Settings", limit: "Keys", lock: "Locks", problem: "Subjects" };
const PROBLEMS_IN_SUMMARY = 10;
const UNCLAIMED_AFTER_MS = 5000; // a process that runs a job normally starts a requested run at once
const NEEDS_TOKEN = "here, give this endpoint an admin token.";
const DATE = { month: "short", day: "numeric", hour: "numeric", minute: "2-digit", timeZoneName: "short" };
const pagers = Object.fromEntries(Object.entries(SECTIONS).map(([name, noun]) => [`${name}s`, pager(name, noun, loadService)]));
let shown = null;
let latestLoad = null;
let waitingSince = new Map(); // for each job with a requested run and no process, when the page first saw that

// Loads and shows the service's state. Resolves to that state, or to null after an error.
export function loadService() {
  const queries = Object.fromEntries(Object.entries(pagers).map(([name, { query }]) => [name, query]));
  const asked = JSON.stringify(queries);
  const load = ask("service", queries).then(
    (service) => {
      if (load !== latestLoad) return latestLoad;
      if (asked === JSON.stringify(queries)) showService(service);
      return service;
    },
    (error) => {
      if (load !== latestLoad) return latestLoad;
      show("service-error", `The state of the service could not be loaded: ${error.message}`);
      return null;
    },
  );
  return (latestLoad = load);
}

// A row names the lock and its fencing token, so that a click cannot revoke the lock's next holder.
const withRowIds = (service) => ({ ...service, locks: service.locks.map((lock) => ({ ...lock, id: `${lock.id}:${lock.token}`, lock_id: lock.id })) });

function showService(service) {
  shown = withRowIds(service);
  for (const [name, pages] of Object.entries(pagers)) pages.form.hidden = !pages.show(service.pages[name]);
  show("service-error");
  show("service-missing", missingNote(service.missing_groups, "schedules, settings, limits and locks"));
  for (const draw of [showSchedules, showSettings, showLimits, showLocks, showProblems]) draw(shown);
  review();
}

export function clearService() {
  shown = null;
  for (const name of Object.keys(SECTIONS)) {
    pagers[`${name}s`].clear();
    show(`${name}-rows`);
  }
  for (const id of ["service-error", "service-missing"]) show(id);
  for (const id of ["schedule-message", "setting-message", "lock-message"]) tell(id);
}

// Without rows, a section shows the sentence `none`, or is hidden if there is no such sentence.
function showRows(name, headings, items, cells, { none, note } = {}) {
  const isSearched = !pagers[`${name}s`].form.hidden;
  byId(`${name}s`).hidden = !items.length && !isSearched && !none;
  const nothing = asFarAsKnown(shown.missing_groups, isSearched ? "Nothing was found." : (none ?? ""));
  const content = items.length ? table(headings, items, cells) : element("p.note", nothing);
  show(`${name}-rows`, content, note && !token() && element("p.note", `${note} ${NEEDS_TOKEN}`));
}

const span = (seconds) => duration(Math.max(1, Math.round(seconds)));
const holder = ({ pid, host }) => pid !== null && `process ${pid} on ${host}`;
const problemsFirst = (rows, hasProblem) => [...rows.filter(hasProblem), ...rows.filter((row) => !hasProblem(row))];

// `now` is the group's time, so relative times are right even if the browser's clock is wrong.
function instant(at, now) {
  const date = new Date(1000 * at).toLocaleString([], DATE);
  return [at > now ? `in ${span(at - now)}` : `${span(now - at)} ago`, element("span.note.line", date)];
}

function showSchedules({ schedules, now }) {
  const waiting = schedules.filter((one) => one.is_requested && !one.process);
  waitingSince = new Map(waiting.map(({ id }) => [id, waitingSince.get(id) ?? performance.now()]));
  const cells = (one) => [
    [element("code", one.name), element("span.note.line", timetable(one))],
    one.last_run === null ? "never" : instant(one.last_run, now),
    outcome(one, now),
    [nextRun(one, now), one.is_requested && requestNote(one)].flat(),
    token() && button(one.is_requested ? "Cancel" : "Run now", one.name),
  ];
  const rows = problemsFirst(schedules, (one) => one.is_failing || one.is_late);
  showRows("schedule", ["Job", "Last run", "Result", "Next run", ""], rows, cells, { note: "To start a run" });
}

// During an outage no process can start a run, so that time does not count.
const isUnclaimed = ({ id }) => waitingSince.has(id) && Math.min(workingMs(), performance.now() - waitingSince.get(id)) > UNCLAIMED_AFTER_MS;

function requestNote(job) {
  if (!isUnclaimed(job)) return element("span.note.line", "A run is requested.");
  return element("strong.line.warn", "No process runs this job: none has started the requested run. Start its program, or cancel the request.");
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
  const cells = (one) => [
    [element("code", one.name), element("span.note.line", one.type)],
    [
      one.value === null ? element("span.note", "not set") : element("code", one.value || '""'),
      one.is_truncated && [" ", button("Open", one.name)],
      one.error && [" ", element("span.badge.bad", "invalid"), element("span.line.bad", one.error.replace(/^the setting .*? is invalid, and its field/, "The field"))],
      one.error && one.can_restore && token() && button("Restore the previous value", one.name),
    ].flat(),
    one.default === null ? element("span.note", one.type ? "none" : "unknown") : element("code", one.default),
    token() && button("Edit", one.name),
  ];
  showRows("setting", ["Setting", "Value", "Default", ""], problemsFirst(settings, (one) => one.error), cells, { note: "To edit settings" });
}

function showLimits({ limits }) {
  const cells = (one) => [element("code", one.key), `${number(one.limit)} in ${duration(one.per_s)}`, `${span(one.ago_s)} ago`];
  showRows("limit", ["Key", "Limit", "Reported"], limits, cells, { none: "No rate limit has refused a request in the last minute." });
}

function showLocks({ locks }) {
  const cells = (one) => [
    [element("code", one.name), one.kind !== "lock" && element("span.note", ` (${one.kind})`)],
    [one.is_detached ? "detached: any process with its ticket" : holder(one), one.holder && element("code.note.line", one.holder)],
    one.age_s === null ? "unknown" : `${span(one.age_s)} ago`,
    String(one.token),
    `in ${duration(one.ttl_ms / 1000)}`,
    one.is_revoked ? element("span.badge.bad", "revoked") : token() && button("Revoke", one.name),
  ];
  showRows("lock", ["Lock", "Holder", "Since", "Fencing token", "Expires", ""], locks, cells, { none: "No lock is held." });
}

// The summary at the top has room for only a few problems.
function showProblems({ problems, pages }) {
  const rows = pages.problems.total > PROBLEMS_IN_SUMMARY || !pagers.problems.form.hidden ? problems : [];
  showRows("problem", ["Subject", "Reported by", "Problem"], rows, (one) => [element("code", one.name), holder(one), one.message]);
}

// Each action gets its row. If it does anything, it returns a function that gives the message for that row's newest
// state, which is undefined once the row is gone.
const ACTIONS = {
  Open: (setting) => view(setting).then(() => null),
  async "Run now"({ id, name }) {
    if (!confirm(`Run ${name} now?`)) return null;
    await ask("run", { id });
    return (now) => now?.is_requested && !isUnclaimed(now) && ["good", `A run of ${name} was requested.`];
  },
  async Cancel({ id, name }) {
    await ask("cancel-run", { id });
    const isRecent = briefly();
    return () => isRecent() && ["good", `The requested run of ${name} was cancelled.`];
  },
  async Revoke({ lock_id: id, name, token, is_detached, ttl_ms }) {
    const detached = `It is detached, so it stays taken until it expires in ${duration(ttl_ms / 1000)}, unless its ticket is used to release it. If you know that its work has ended, free it sooner with: tenure revoke NAME ${token} --force`;
    if (!confirm(`Revoke ${name} from the holder with token ${token}? ${is_detached ? detached : "Its code may go on running."}`)) return null;
    await ask("revoke", { id, token });
    const isRecent = briefly();
    return (now) => (now || isRecent()) && ["good", `${name} was revoked${now ? ". It passes on when it expires" : ", and that holder no longer has it"}.`];
  },
  async Edit(setting) {
    let isSaving = true;
    const showProgress = (describe) => tell("setting-message", () => shown && isSaving && ["warn", describe()]);
    const { outcome, failure, wasUnknown } = await edit(setting, showProgress).finally(() => (isSaving = false));
    if (failure) return () => ["bad", failure];
    const isRecent = wasUnknown ? () => true : briefly(); // the operator may have been away when the answer came
    const sentence = `${setting.name} was ${outcome}`;
    const rejection = setting.error ? "is still reported as invalid" : "the service rejects the change";
    return outcome && ((now) => {
      if (now?.error && now.can_restore) return ["bad", `${sentence}, but ${rejection}. You can restore the previous value in its row.`];
      return isRecent() && ["good", `${sentence}${outcome === "deleted" ? ", so its default applies" : ""}.`];
    });
  },
  async "Restore the previous value"({ id, name }) {
    await ask("restore", { id });
    const isRecent = briefly();
    return () => isRecent() && ["good", `${name} has its previous value again.`];
  },
};

// For an action that got no answer, each returns the message that its row supports once the store works again. `before`
// is the row on which the operator clicked. `now` is undefined if the row is gone.
const OUTCOMES = {
  "Run now"({ name, last_run }, now) {
    if (now?.is_requested) return ["good", `A run of ${name} was requested.`];
    return now && now.last_run !== last_run ? ["good", `A run of ${name} has started since.`] : ["warn", `No run of ${name} was requested.`];
  },
  Cancel({ name, last_run }, now) {
    if (now?.is_requested) return ["warn", `The requested run of ${name} was not cancelled.`];
    return now && now.last_run !== last_run ? ["warn", `A run of ${name} has started since.`] : ["good", `The requested run of ${name} was cancelled.`];
  },
  Revoke({ name }, now) {
    if (!now) return ["good", `That holder no longer has ${name}.`];
    return now.is_revoked ? ["good", `${name} was revoked.`] : ["warn", `${name} was not revoked.`];
  },
  "Restore the previous value"({ name }, now) {
    if (now?.can_restore) return ["warn", `${name} was not restored.`];
    if (!now) return ["warn", `${name} may not have been restored, and no running process uses it any longer.`];
    return now.error ? ["warn", `${name} is still reported as invalid.`] : ["good", `${name} no longer has the rejected value.`];
  },
};

// Loads a row by its name, since the operator may have turned the page. The permits of a semaphore share one name.
async function findRow(section, { id, name }) {
  for (let offset = 0; ; ) {
    const service = withRowIds(await ask("service", { [section]: { prefix: name, offset } }));
    const [now, page] = [service[section].find((one) => one.id === id), service.pages[section]];
    offset += page.page_size;
    if (now || offset >= page.total) return { now };
  }
}

async function reportOutcome(section, action, before, error) {
  const id = `${section.slice(0, -1)}-message`;
  tell(id, () => shown && ["bad", `${before.name}: ${error.message} It may have taken effect all the same.`]);
  const found = await loadAfterOutage(() => findRow(section, before), () => shown);
  if (found) tell(id, () => shown && OUTCOMES[action](before, found.now));
}

byId("service").onclick = async ({ target }) => {
  const { action } = target.dataset;
  if (!action) return;
  const [section, { id }] = [target.closest("section").id, target.closest("tr").dataset];
  const name = section.slice(0, -1);
  const row = () => shown?.[section].find((one) => one.id === id);
  const before = row();
  tell(`${name}-message`);
  try {
    const message = await ACTIONS[action](before);
    // The row may have been redrawn while a dialog was open.
    if (document.activeElement === document.body || document.activeElement.closest("dialog:not([open])")) focusRow(byId(`${name}-rows`), id, action);
    if (!message || !token()) return;
    await loadService();
    tell(`${name}-message`, () => shown && message(row()));
  } catch (error) {
    if (shown && error.isOutage && action in OUTCOMES) reportOutcome(section, action, before, error);
    else if (shown) tellError(`${name}-message`, before.name, error);
  }
};
