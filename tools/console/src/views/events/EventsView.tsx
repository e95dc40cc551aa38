import { type ClusterEvent, loadEvents } from "../../api/history";
import { restrictedUser, session } from "../../api/session";
import { useRoute } from "../../app/router";
import { useResource } from "../../lib/resource";
import { useStore } from "../../lib/store";
import { PageHeader } from "../../ui/Layout";
import { Search } from "../../ui/Search";
import { Empty, Loaded, Notice } from "../../ui/States";
import { Tabs, useTab } from "../../ui/Tabs";
import { EventTable } from "./EventTable";

const REFRESH_MS = 5000;
const TABS = [
  ["all", "All"],
  ["problems", "Problems"],
  ["jobs", "Finished jobs"],
] as const;
const FILTERS = {
  all: () => true,
  problems: (event: ClusterEvent) => event.severity !== "info",
  jobs: (event: ClusterEvent) => event.kind === "job_finished",
};

export function EventsView() {
  const denied = restrictedUser(useStore(session));
  return (
    <div class="page filling">
      <PageHeader title="Events" note="The last day, newest first." />
      {denied === undefined ? <EventLog /> : <Empty title="Only administrators can see the events" />}
    </div>
  );
}

function EventLog() {
  const events = useResource([], loadEvents, REFRESH_MS);
  const missing = events.data?.missing_nodes ?? [];
  const tab = useTab(TABS);
  const search = useRoute().query.search?.toLowerCase() ?? "";
  const matches = ({ kind, message }: ClusterEvent) =>
    `${kind.replaceAll("_", " ")} ${message}`.toLowerCase().includes(search);
  return (
    <section class="card filling" aria-label="Event log">
      <header class="with-tabs">
        <Tabs tabs={TABS} />
        <div class="toolbar">
          <Search label="Search events" />
        </div>
      </header>
      {missing.length > 0 && <Notice tone="warn">No events from {missing.join(", ")}.</Notice>}
      <Loaded resource={events}>
        {({ events: all }) => {
          const shown = all.filter(FILTERS[tab]).filter(matches);
          return shown.length > 0 ? <EventTable events={shown} /> : <Empty title="No event matches" />;
        }}
      </Loaded>
    </section>
  );
}
