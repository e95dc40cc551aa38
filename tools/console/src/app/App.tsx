import { session } from "../api/session";
import { useStore } from "../lib/store";
import { ErrorNotice, Loading } from "../ui/States";
import { Login } from "./Login";
import { Shell } from "./Shell";

/** The login page takes the place of the view, so signing in leads back to the same address. */
export function App() {
  const current = useStore(session);
  switch (current.state) {
    case "unknown":
      return <main class="login">{current.error ? <ErrorNotice error={current.error} /> : <Loading />}</main>;
    case "signedOut":
      return <Login expired={current.expired} />;
    case "open":
    case "signedIn":
      return <Shell />;
  }
}
