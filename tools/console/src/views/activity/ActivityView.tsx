import { useRef } from "preact/hooks";
import { type Activity, ORDERS, type SqlSession, loadActivity, stopSession } from "../../api/activity";
import { restrictedUser, session } from "../../api/session";
import { POLL_MS } from "../../app/monitor";
import { useRoute } from "../../app/router";
import { count, millis } from "../../lib/format";
import { useResource } from "../../lib/resource";
import { useStore } from "../../lib/store";
import { Badge } from "../../ui/Badge";
import { Button } from "../../ui/Button";
import { Card, PageHeader } from "../../ui/Layout";
import { Empty, Loaded, Notice } from "../../ui/States";
import { Table, type TableColumn } from "../../ui/Table";
import { type Action, confirm } from "../../ui/confirm";
import { Statements } from "./Statements";

const QUERY_CHARACTERS = 70;

export function ActivityView() {
  const denied = restrictedUser(useStore(session));
  return (
    <div class="page">
      <PageHeader title="Activity" note="The sessions and statements of all nodes." />
      {denied === undefined ? (
        <AllActivity />
      ) : (
        <Empty title="Only administrators can see the activity of all users">
          Query pg_stat_activity and pg_stat_statements for your own.
        </Empty>
      )}
    </div>
  );
}

function AllActivity() {
  const { query } = useRoute();
  const order = ORDERS.find((known) => known === query.order) ?? "total_ms";
  const activity = useResource([order, query.search], (signal) => loadActivity(order, query.search, signal), POLL_MS);
  // The last rows stay while another search loads, so that its field keeps the focus.
  const last = useRef<Activity>(undefined);
  last.current = activity.data ?? last.current;
  return (
    <Loaded resource={{ ...activity, data: last.current }}>
      {({ sessions, session_count: total, missing_nodes: missing, ...statistics }) => (
        <>
          {missing.length > 0 && <Notice tone="warn">Not included: {missing.join(", ")}.</Notice>}
          <Card title="Sessions" note={`${count(sessions.length)} of ${count(total)}, the longest running first`} flush>
            {sessions.length === 0 ? (
              <Empty title="No session is open" />
            ) : (
              <div class="limited">
                <Table label="Sessions" rows={sessions} columns={sessionColumns(activity.reload)} />
              </div>
            )}
          </Card>
          <Statements {...statistics} order={order} />
        </>
      )}
    </Loaded>
  );
}

function Query({ text }: { text: string }) {
  return <span title={text}>{text.length > QUERY_CHARACTERS ? `${text.slice(0, QUERY_CHARACTERS)}…` : text}</span>;
}

function State({ row }: { row: SqlSession }) {
  if (row.blocked_by.length > 0) return <Badge tone="bad">waits for {row.blocked_by.join(", ")}</Badge>;
  return <Badge tone={row.state === "active" ? "good" : row.state === "idle" ? "neutral" : "warn"}>{row.state}</Badge>;
}

function sessionColumns(reload: () => void): TableColumn<SqlSession>[] {
  return [
    { title: "Process", cell: (row) => row.pid, kind: "number" },
    { title: "Node", cell: (row) => row.node },
    { title: "User", cell: ({ user, role }) => (role && role !== user ? `${role} (connected as ${user})` : user) },
    { title: "Database", cell: (row) => row.database },
    { title: "Application", cell: (row) => row.application },
    { title: "State", cell: (row) => <State row={row} /> },
    { title: "For", cell: (row) => millis(row.state_ms), kind: "number" },
    { title: "Statement", cell: (row) => <Query text={row.query} />, kind: "code" },
    {
      title: "Actions",
      kind: "actions",
      cell: (row) => (
        <>
          <Button
            kind="quiet"
            icon="stop"
            title="Cancel the statement"
            disabled={row.state !== "active"}
            onClick={() => confirm(cancelAction(row), reload)}
          />
          <Button kind="quiet" icon="close" title="End the session" onClick={() => confirm(endAction(row), reload)} />
        </>
      ),
    },
  ];
}

function cancelAction({ pid }: SqlSession): Action {
  return {
    title: `Cancel the statement of session ${pid}`,
    description: "The statement that the session is running when you confirm fails. The session stays open.",
    verb: "Cancel the statement",
    danger: true,
    run: () => stopSession("cancel_statement", pid).then(() => `Session ${pid} was told to cancel its statement`),
  };
}

function endAction({ pid }: SqlSession): Action {
  return {
    title: `End session ${pid}`,
    description: "Its connection is closed, and its open transaction is rolled back.",
    verb: "End the session",
    danger: true,
    run: () => stopSession("terminate_session", pid).then(() => `Session ${pid} was told to end`),
  };
}
