import { ApiError, asError, request } from "./http";
import { currentToken, session, setToken } from "./session";

interface Identity {
  required: boolean;
  user: string | null;
  admin: boolean;
}

const RETRY_MS = 2000;
const TIMEOUT_MS = 10_000;

/** The user whose results the page holds. */
let lastUser: string | undefined;

function enter(user: string, admin: boolean): void {
  // Loading the page anew is the sure way to drop what another user was shown.
  if (lastUser !== undefined && lastUser !== user) {
    location.reload();
    return;
  }
  lastUser = user;
  session.set({ state: "signedIn", user, admin });
}

/** Asks the node whether it needs a login and whose the saved token is, until it answers. */
export async function startSession(): Promise<void> {
  try {
    const signal = AbortSignal.timeout(TIMEOUT_MS);
    const { required, user, admin } = await request<Identity>("GET", "/login", { signal });
    if (!required) session.set({ state: "open" });
    else if (user !== null) enter(user, admin);
    else if (currentToken() === null) session.set({ state: "signedOut" });
    else throw new ApiError({ message: "The node cannot check logins yet", hint: "It is starting or stopping." });
  } catch (thrown) {
    // A refused token has led to the login page already.
    if (session.value.state !== "unknown") return;
    session.set({ state: "unknown", error: asError(thrown) });
    setTimeout(() => void startSession(), RETRY_MS);
  }
}

export async function signIn(user: string, password: string): Promise<void> {
  const body = { user, password };
  const answer = await request<{ token: string; user: string; admin: boolean }>("POST", "/login", { body });
  setToken(answer.token);
  enter(answer.user, answer.admin);
}

/** Forgets the token even if the node cannot be told. */
export async function signOut(): Promise<void> {
  await request("POST", "/logout", { signal: AbortSignal.timeout(TIMEOUT_MS) }).catch(() => undefined);
  setToken(null);
  location.reload();
}
