// The requests for stored data, and the admin token that they need. The token is kept for this tab only, never in a
// cookie.

const TOKEN = "tenure-admin-token";
const TIMEOUT_MS = 15000;

// Fires "refused" when the endpoint refuses stored data. The event's `detail` has the `reason` and `askForToken`.
// Fires "forgotten" when a token is removed.
export const session = new EventTarget();

// Each member's page has a storage of its own, which signing out on another page cannot clear. So the token survives
// only a reload, and not a return to this page.
if (performance.getEntriesByType("navigation")[0]?.type !== "reload") sessionStorage.removeItem(TOKEN);

export const token = () => sessionStorage.getItem(TOKEN);
export const keepToken = (text) => sessionStorage.setItem(TOKEN, text);
export const authorization = () => (token() ? { Authorization: `Bearer ${token()}` } : {});

export function forgetToken() {
  if (!token()) return;
  sessionStorage.removeItem(TOKEN);
  session.dispatchEvent(new Event("forgotten"));
}

// Rejects with an error whose `isOutage` is true if the endpoint or the store did not answer, and whose `isConflict` is
// true if the data has changed since it was listed. Its `field` names the part of the request that was refused.
export async function ask(route, request) {
  const used = token();
  const response = await fetch(`page/${route}`, {
    method: "POST",
    headers: { "Content-Type": "application/json", ...authorization() },
    body: JSON.stringify(request),
    signal: AbortSignal.timeout(TIMEOUT_MS),
  }).catch(() => null);
  const answer = await response?.json().catch(() => null); // a proxy's error page is not JSON
  if (used !== token()) throw new Error("the token was changed meanwhile");
  if (answer && response.ok) return answer;
  if (!answer?.error?.message) throw failure(`the endpoint did not answer${response ? ` (status ${response.status})` : ""}.`, true);
  if (response.status === 401) refuse("That is not this endpoint’s admin token.", true);
  if (response.status === 403) refuse(answer.error.message, false);
  throw failure(answer.error.message, response.status > 501, response.status === 409, answer.error.details?.field);
}

const failure = (message, isOutage, isConflict = false, field = null) => Object.assign(new Error(message), { isOutage, isConflict, field });
const refuse = (reason, askForToken) => session.dispatchEvent(new CustomEvent("refused", { detail: { reason, askForToken } }));
