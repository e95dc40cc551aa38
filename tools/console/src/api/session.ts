// Who is signed in. The token is kept in sessionStorage, so it survives a reload and ends with the browser tab.
import { Store } from "../lib/store";

export type Session =
  /** The node has not said yet whether it needs a login. */
  | { state: "unknown"; error?: Error }
  /** The node has no passwords. */
  | { state: "open" }
  /** `expired` is the user whose session ended while the console was open. */
  | { state: "signedOut"; expired?: string }
  | { state: "signedIn"; user: string; admin: boolean };

const KEY = "distdb.token";

export const session = new Store<Session>({ state: "unknown" });

let token = loadToken();

function loadToken(): string | null {
  try {
    return sessionStorage.getItem(KEY);
  } catch {
    return null;
  }
}

export function currentToken(): string | null {
  return token;
}

export function setToken(value: string | null): void {
  token = value;
  try {
    if (value === null) sessionStorage.removeItem(KEY);
    else sessionStorage.setItem(KEY, value);
  } catch {
    // The session then lasts until the page is reloaded.
  }
}

/** Handles a 401 for a request that carried `refused`. One from before the latest login changes nothing. */
export function endSession(refused: string | null): void {
  const before = session.value;
  if (refused !== token || before.state === "signedOut") return;
  setToken(null);
  session.set({ state: "signedOut", expired: before.state === "signedIn" ? before.user : undefined });
}

/** The name of the signed-in user, if that is no administrator. */
export function restrictedUser(current: Session): string | undefined {
  return current.state === "signedIn" && !current.admin ? current.user : undefined;
}
