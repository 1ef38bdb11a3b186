// The messages that answer an operator's actions. Each is reviewed after every update, and goes when its cause has.

import { byId, show } from "./elements.js";

const BRIEF_MS = 30000;
const CATCH_UP_MS = 2000; // how long the store must have worked for this machine's copy to be current
const messages = new Map();
let workingSince = null; // null during an outage

// `current()` returns the message's [tone, text] as things stand, or nothing once the message no longer applies.
export function tell(id, current = () => null) {
  messages.set(id, current);
  review();
}

// Returns a function that is true for half a minute. For messages about a single event.
export function briefly() {
  const end = performance.now() + BRIEF_MS;
  return () => performance.now() < end;
}

// An error that an outage caused stays until that outage ends.
export function tellError(id, subject, error) {
  const [toldAt, isRecent] = [performance.now(), briefly()];
  const applies = () => (error.isOutage ? workingSince === null || (workingSince < toldAt && isRecent()) : isRecent());
  tell(id, () => applies() && ["bad", `${subject}: ${error.message}`]);
}

export function noteHealth(isWorking) {
  workingSince = isWorking ? (workingSince ?? performance.now()) : null;
}

// The milliseconds for which the store has been working without a break, as far as this page has seen.
export const workingMs = () => (workingSince === null ? 0 : performance.now() - workingSince);

// Resolves to the result of `load` once the store works again, or to null once `isWanted()` is false.
export async function loadAfterOutage(load, isWanted) {
  let answer = null;
  while (isWanted() && !answer) {
    await new Promise((resolve) => setTimeout(resolve, CATCH_UP_MS));
    if (workingMs() >= CATCH_UP_MS) answer = await load().catch(() => null);
  }
  return answer;
}

export function review() {
  for (const [id, current] of messages) {
    const [tone = "", text] = current() || [];
    byId(id).className = `message ${tone}`;
    show(id, text);
    if (!text) messages.delete(id);
  }
}
