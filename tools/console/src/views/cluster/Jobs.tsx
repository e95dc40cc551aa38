import { loadJobs } from "../../api/cluster";
import { POLL_MS } from "../../app/monitor";
import { useResource } from "../../lib/resource";
import { Card } from "../../ui/Layout";
import { Empty, Loaded } from "../../ui/States";
import { Table } from "../../ui/Table";

export function Jobs() {
  const jobs = useResource([], loadJobs, POLL_MS);
  return (
    <Card title="Jobs" note={jobs.data?.length ? `${jobs.data.length} in progress` : undefined} flush>
      <Loaded resource={jobs}>
        {(rows) =>
          rows.length === 0 ? (
            <Empty title="No jobs are running">Splits, merges and replica moves appear here.</Empty>
          ) : (
            <div class="limited">
              <Table
                label="Jobs"
                rows={rows}
                columns={[
                  { title: "Job", cell: (row) => row.job },
                  { title: "State", cell: (row) => row.state },
                ]}
              />
            </div>
          )
        }
      </Loaded>
    </Card>
  );
}
