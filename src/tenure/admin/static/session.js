// The requests for stored data, and the admin token that they need. The token is kept for this tab only, never in a
// cookie.

const TOKEN = "tenure-admin-token";
const TIMEOUT_MS = 15000;

// Fires "refused" when the endpoint refuses stored data. The event's `detail` has the `reason` and `askForToken`.
export const session = new EventTarget();

export const token = () => sessionStorage.getItem(TOKEN);
export const keepToken = (text) => sessionStorage.setItem(TOKEN, text);
export const forgetToken = () => sessionStorage.removeItem(TOKEN);
export const authorization = () => (token() ? { Authorization: `Bearer ${token()}` } : {});

export async function ask(route, request) {
  const used = token();
  const response = await fetch(`page/${route}`, {
    method: "POST",
    headers: { "Content-Type": "application/json", ...authorization() },
    body: JSON.stringify(request),
    signal: AbortSignal.timeout(TIMEOUT_MS),
  });
  const answer = await response.json();
  if (used !== token()) throw new Error("the token was changed meanwhile");
  if (response.status === 401) refuse("That is not this endpoint’s admin token.", true);
  if (response.status === 403) refuse(answer.error.message, false);
  if (!response.ok) throw new Error(answer.error.message);
  return answer;
}

const refuse = (reason, askForToken) => session.dispatchEvent(new CustomEvent("refused", { detail: { reason, askForToken } }));
