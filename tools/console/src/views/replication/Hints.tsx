import { loadHints } from "../../api/replication";
import { count } from "../../lib/format";
import { useResource } from "../../lib/resource";
import { Card } from "../../ui/Layout";
import { Empty, Loaded } from "../../ui/States";
import { Table } from "../../ui/Table";
import { REFRESH_MS } from "./refresh";

/** The hints for some tablets, or for all. */
export function Hints({ tablets }: { tablets?: Set<number> }) {
  const hints = useResource([], loadHints, REFRESH_MS);
  return (
    <Card title="Pending hints" flush>
      <Loaded resource={hints}>
        {(all) => {
          const rows = all.filter(({ tablet }) => tablets?.has(tablet) ?? true);
          return rows.length === 0 ? (
            <Empty title="No hints are pending">
              With a sloppy quorum, a node without a replica keeps the writes for one that is down.
            </Empty>
          ) : (
            <div class="limited">
              <Table
                label="Pending hints"
                rows={rows}
                columns={[
                  { title: "Kept on", cell: ({ node }) => node },
                  { title: "For", cell: (hint) => hint.hinted_for },
                  { title: "Tablet", cell: ({ tablet }) => tablet },
                  { title: "Operations", kind: "number", cell: ({ ops }) => count(ops) },
                ]}
              />
            </div>
          );
        }}
      </Loaded>
    </Card>
  );
}
