import type { ClusterEvent } from "../../api/history";
import { dateTime } from "../../lib/format";
import { Badge } from "../../ui/Badge";
import { Table } from "../../ui/Table";

const TONES = { info: "neutral", warning: "warn", critical: "bad" } as const;

export function EventTable({ events }: { events: ClusterEvent[] }) {
  return (
    <Table
      label="Events"
      rows={events}
      columns={[
        { title: "Time", cell: (event) => dateTime(event.time_ms) },
        { title: "Severity", cell: ({ severity }) => <Badge tone={TONES[severity]}>{severity}</Badge> },
        { title: "Kind", cell: ({ kind }) => kind.replaceAll("_", " ") },
        { title: "Message", kind: "prose", cell: ({ message }) => message },
      ]}
    />
  );
}
