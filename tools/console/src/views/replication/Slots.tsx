import { loadSlots } from "../../api/replication";
import { NONE, bytes, uptime } from "../../lib/format";
import { useResource } from "../../lib/resource";
import { Badge } from "../../ui/Badge";
import { Card } from "../../ui/Layout";
import { Empty, Loaded } from "../../ui/States";
import { Table } from "../../ui/Table";
import { REFRESH_MS } from "./refresh";

const TONES = { active: "good", inactive: "warn", invalid: "bad" } as const;

export function Slots() {
  const slots = useResource([], loadSlots, REFRESH_MS);
  return (
    <Card title="Slots" flush>
      <Loaded resource={slots}>
        {(rows) =>
          rows.length === 0 ? (
            <Empty title="There are no slots">A slot keeps the changes that its reader has not confirmed yet.</Empty>
          ) : (
            <div class="limited">
              <Table
                label="Slots"
                rows={rows}
                columns={[
                  { title: "Slot", cell: (slot) => <strong>{slot.slot_name}</strong> },
                  { title: "Database", cell: ({ database }) => database ?? "all" },
                  { title: "State", cell: ({ state }) => <Badge tone={TONES[state]}>{state}</Badge> },
                  { title: "Read through", cell: ({ node }) => node ?? NONE },
                  { title: "Lag", kind: "number", cell: (slot) => uptime(slot.lag_seconds) },
                  { title: "Retained", kind: "number", cell: (slot) => bytes(slot.retained_bytes) },
                  { title: "Invalid because", kind: "prose", cell: ({ invalidation }) => invalidation ?? NONE },
                ]}
              />
            </div>
          )
        }
      </Loaded>
    </Card>
  );
}
