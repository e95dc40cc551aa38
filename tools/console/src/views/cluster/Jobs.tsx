import { type IndexConversion, type RunningJob, loadJobs } from "../../api/cluster";
import { restrictedUser, session } from "../../api/session";
import { POLL_MS } from "../../app/monitor";
import { address } from "../../app/router";
import { bytes, dateTime, uptime } from "../../lib/format";
import { useResource } from "../../lib/resource";
import { Button } from "../../ui/Button";
import { Card } from "../../ui/Layout";
import { Empty, Loaded } from "../../ui/States";
import { Table } from "../../ui/Table";
import { confirm } from "../../ui/confirm";
import { cancelJobAction } from "../actions";

export function Jobs() {
  if (restrictedUser(session.value) === undefined) return <AllJobs />;
  return (
    <Card title="Jobs" flush>
      <Empty title="Only administrators can see the jobs of all tables" />
    </Card>
  );
}

function AllJobs() {
  const jobs = useResource([], loadJobs, POLL_MS);
  const cancel = (job: RunningJob) => (
    <Button kind="quiet" disabled={!job.cancellable} onClick={() => confirm(cancelJobAction(job), jobs.reload)}>
      Cancel
    </Button>
  );
  const running = (
    <Card
      title="Jobs"
      note={jobs.data?.jobs.length ? `${jobs.data.jobs.length} in progress` : undefined}
      actions={<a href={address("events", { tab: "jobs" })}>Finished jobs</a>}
      flush
    >
      <Loaded resource={jobs}>
        {({ jobs: rows }) =>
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
                  { title: "Copied", kind: "number", cell: (row) => bytes(row.bytes_done) },
                  { title: "Left", kind: "number", cell: (row) => bytes(row.bytes_left) },
                  { title: "Time left", kind: "number", cell: (row) => uptime(row.seconds_left) },
                  { title: "Actions", kind: "actions", cell: cancel },
                ]}
              />
            </div>
          )
        }
      </Loaded>
    </Card>
  );
  return (
    <>
      {running}
      <Conversions rows={jobs.data?.index_conversions ?? []} />
    </>
  );
}

function Conversions({ rows }: { rows: IndexConversion[] }) {
  if (rows.length === 0) return null;
  // Generated names are long. Side by side, they would push the reason out of view.
  const names = (row: IndexConversion) => (
    <>
      <div>{row.index}</div>
      <div class="muted">{`on ${row.database}.${row.schema}.${row.table}`}</div>
    </>
  );
  return (
    <div class="all-columns">
      <Card title="Index conversions" note="from local to global" flush>
        <div class="limited">
          <Table
            label="Index conversions"
            rows={rows}
            columns={[
              { title: "Index", cell: names },
              { title: "State", cell: (row) => row.state },
              { title: "Decided", cell: (row) => dateTime(row.decided_at_ms) },
              { title: "Reason", kind: "prose", cell: (row) => row.reason },
            ]}
          />
        </div>
      </Card>
    </div>
  );
}
