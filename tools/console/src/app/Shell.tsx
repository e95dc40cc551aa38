import { useEffect, useErrorBoundary, useRef } from "preact/hooks";
import { isUnavailable } from "../api/cluster";
import { asError } from "../api/http";
import { count, plural } from "../lib/format";
import { useStore } from "../lib/store";
import { DialogHost } from "../ui/Dialog";
import { Empty, ErrorNotice } from "../ui/States";
import { Toasts } from "../ui/Toasts";
import { Sidebar } from "./Sidebar";
import { monitor } from "./monitor";
import { address, useRoute } from "./router";
import { useShortcuts } from "./shortcuts";
import { VIEWS, type View } from "./views";

export function Shell() {
  const route = useRoute();
  const view = VIEWS.find(({ id }) => id === route.view);
  const main = useRef<HTMLElement>(null);
  useShortcuts();
  useEffect(() => {
    document.title = `${view?.title ?? "Not found"} · distdb`;
  }, [view]);

  return (
    <div class="shell">
      <button class="skip-link" onClick={() => main.current?.focus()}>
        Skip to content
      </button>
      <Sidebar current={view} />
      <div class="content">
        <OutageBanner />
        <ConnectionBanner />
        <main ref={main} tabIndex={-1} key={route.view}>
          {view ? (
            <Guarded view={view} />
          ) : (
            <Empty title="There is no such view">
              <a href={address("cluster")}>Go to the overview</a>
            </Empty>
          )}
        </main>
      </div>
      <DialogHost />
      <Toasts />
    </div>
  );
}

/** Keeps the navigation usable if a view fails on a response that it does not expect. */
function Guarded({ view }: { view: View }) {
  const [error, reset] = useErrorBoundary((thrown) => console.error(thrown)) as [unknown, () => void];
  return error ? (
    <div class="page">
      <ErrorNotice error={asError(error)} onRetry={reset} />
    </div>
  ) : (
    <view.Component />
  );
}

function ConnectionBanner() {
  const { health, healthError } = useStore(monitor);
  if (!healthError) return null;
  return (
    <div class="connection-banner" role="alert">
      <strong>Lost the connection to {health?.node_id ?? "the node"}.</strong> What you see may be out of date. The
      console keeps trying; any other node serves it too.
    </div>
  );
}

function OutageBanner() {
  const { health, healthError } = useStore(monitor);
  if (healthError || !health?.availability || !isUnavailable(health)) return null;
  const {
    partitions,
    unavailable_partitions: lost,
    unavailable_tables: tables,
    catalog_available: hasCatalog,
  } = health.availability;
  return (
    <div class="outage-banner" role="alert" aria-label="Outage">
      <strong>
        Unavailable: {count(lost)} of {plural(partitions, "tablet")}.
      </strong>
      {tables.length > 0 && ` Tables: ${tables.join(", ")}.`}
      {!hasCatalog && " The schema cannot be changed."}
    </div>
  );
}
