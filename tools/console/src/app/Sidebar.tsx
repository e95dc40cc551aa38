import { isUnavailable } from "../api/cluster";
import { signOut } from "../api/login";
import { session } from "../api/session";
import { groupBy } from "../lib/numbers";
import { useStore } from "../lib/store";
import { Icon } from "../ui/Icon";
import { type Monitor, monitor } from "./monitor";
import { address } from "./router";
import { showShortcuts } from "./shortcuts";
import { theme, toggleTheme } from "./theme";
import { VIEWS, type View } from "./views";

export function Sidebar({ current }: { current?: View }) {
  const other = useStore(theme) === "dark" ? "Light" : "Dark";
  return (
    <aside class="sidebar">
      <div class="brand">
        <img src="/assets/icon.svg" alt="" width={26} height={26} />
        <span>distdb</span>
      </div>
      <nav aria-label="Views">
        {[...groupBy(VIEWS, (view) => view.group)].map(([group, views]) => (
          <div key={group} class="nav-group">
            <div class="nav-heading">{group}</div>
            {views.map((view) => (
              <a
                key={view.id}
                class="nav-item"
                href={address(view.id)}
                title={view.title}
                aria-current={view === current ? "page" : undefined}
              >
                <Icon name={view.id} />
                <span>{view.title}</span>
              </a>
            ))}
          </div>
        ))}
      </nav>
      <button class="nav-item" title={`${other} theme`} onClick={toggleTheme}>
        <Icon name="theme" />
        <span>{other} theme</span>
      </button>
      <button class="nav-item" title="Shortcuts" onClick={showShortcuts}>
        <Icon name="keyboard" />
        <span>Shortcuts</span>
      </button>
      <Account />
      <ServingNode />
    </aside>
  );
}

function Account() {
  const current = useStore(session);
  if (current.state !== "signedIn") return null;
  return (
    <>
      <div class="nav-item account" role="group" aria-label="Account" title={`Signed in as ${current.user}`}>
        <Icon name="user" />
        <span>
          <strong>{current.user}</strong>
          {current.admin && <small>Administrator</small>}
        </span>
      </div>
      <button class="nav-item" title="Sign out" onClick={() => void signOut()}>
        <Icon name="exit" />
        <span>Sign out</span>
      </button>
    </>
  );
}

function verdict({ health, healthError }: Monitor): [tone: string, text: string] {
  if (healthError) return ["bad", "Disconnected"];
  if (!health) return ["neutral", "Connecting"];
  if (isUnavailable(health)) return ["bad", "Unavailable"];
  return health.status === "ok" ? ["good", "Healthy"] : ["warn", "Degraded"];
}

function ServingNode() {
  const state = useStore(monitor);
  const { health } = state;
  const [tone, text] = verdict(state);
  return (
    <a class="serving-node" href={address("cluster")} title={text}>
      <i class={`dot ${tone}`} />
      <span>
        <strong>{text}</strong>
        {health && (
          <small>
            {health.node_id} · v{health.version}
          </small>
        )}
      </span>
    </a>
  );
}
