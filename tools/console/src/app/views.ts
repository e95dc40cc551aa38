import type { FunctionComponent } from "preact";
import type { IconName } from "../ui/Icon";
import { ActivityView } from "../views/activity/ActivityView";
import { ClusterView } from "../views/cluster/ClusterView";
import { MetricsView } from "../views/cluster/MetricsView";
import { DataView } from "../views/data/DataView";
import { EventsView } from "../views/events/EventsView";
import { PartitionsView } from "../views/partitions/PartitionsView";
import { ReplicationView } from "../views/replication/ReplicationView";
import { SchemaView } from "../views/schema/SchemaView";
import { SqlView } from "../views/sql/SqlView";
import { StorageView } from "../views/storage/StorageView";

export interface View {
  /** The first part of its address, and the name of its icon. */
  id: IconName;
  title: string;
  group: string;
  /** Typed after `g`, it opens the view. */
  key: string;
  Component: FunctionComponent;
}

export const VIEWS: View[] = [
  { id: "cluster", title: "Overview", group: "Cluster", key: "o", Component: ClusterView },
  { id: "metrics", title: "Metrics", group: "Cluster", key: "m", Component: MetricsView },
  { id: "events", title: "Events", group: "Cluster", key: "e", Component: EventsView },
  { id: "partitions", title: "Partitions", group: "Cluster", key: "p", Component: PartitionsView },
  { id: "replication", title: "Replication", group: "Cluster", key: "r", Component: ReplicationView },
  { id: "storage", title: "Storage", group: "Cluster", key: "t", Component: StorageView },
  { id: "sql", title: "SQL", group: "Database", key: "q", Component: SqlView },
  { id: "activity", title: "Activity", group: "Database", key: "a", Component: ActivityView },
  { id: "schema", title: "Schema", group: "Database", key: "s", Component: SchemaView },
  { id: "data", title: "Data", group: "Database", key: "d", Component: DataView },
];
