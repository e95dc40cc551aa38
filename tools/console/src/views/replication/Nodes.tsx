import { loadNodes } from "../../api/cluster";
import type { Replica } from "../../api/partitions";
import { loadPaused } from "../../api/replication";
import { restrictedUser, session } from "../../api/session";
import { NONE, count } from "../../lib/format";
import { type Resource, useResource } from "../../lib/resource";
import { StateBadge } from "../../ui/Badge";
import { Button } from "../../ui/Button";
import { Card } from "../../ui/Layout";
import { Loaded } from "../../ui/States";
import { Table } from "../../ui/Table";
import { confirm } from "../../ui/confirm";
import { pauseAction, resumeAction } from "./actions";
import { REFRESH_MS } from "./refresh";

interface NodeState {
  node: string;
  state: "running" | "paused" | "unreachable" | "not shown";
}

/** One node that does not answer must not hold up the list. */
const ANSWER_MS = 5000;

async function loadStates(signal: AbortSignal): Promise<NodeState[]> {
  const nodes = await loadNodes(signal);
  // Only administrators may ask whether a node has paused.
  if (restrictedUser(session.value) !== undefined)
    return nodes.map(({ node, state }) => ({ node, state: state === "not reached" ? "unreachable" : "not shown" }));
  const states = nodes.map(async ({ node }): Promise<NodeState> => {
    const isPaused = await loadPaused(node, AbortSignal.timeout(ANSWER_MS)).catch(() => undefined);
    return { node, state: isPaused === undefined ? "unreachable" : isPaused ? "paused" : "running" };
  });
  return Promise.all(states);
}

/** Whether each node replicates, and how many of `replicas` it has that are behind. */
export function Nodes({ replicas }: { replicas: Resource<Replica[]> }) {
  const nodes = useResource([], loadStates, REFRESH_MS);
  const behind = ({ node, state }: NodeState) =>
    state === "unreachable"
      ? NONE
      : count(replicas.data?.filter((replica) => replica.node === node && replica.state !== "ok").length);
  const toggle = ({ node, state }: NodeState) => (
    <Button
      kind="quiet"
      icon={state === "paused" ? "play" : "pause"}
      disabled={state === "unreachable"}
      onClick={() => confirm(state === "paused" ? resumeAction(node) : pauseAction(node), nodes.reload)}
    >
      {state === "paused" ? "Resume" : "Pause"}
    </Button>
  );
  return (
    <Card title="Nodes" flush>
      <Loaded resource={nodes}>
        {(rows) => (
          <div class="limited">
            <Table
              label="Nodes"
              rows={rows}
              columns={[
                { title: "Node", cell: ({ node }) => <strong>{node}</strong> },
                { title: "Replication", cell: ({ state }) => <StateBadge state={state} /> },
                { title: "Replicas behind", kind: "number", cell: behind },
                { title: "Actions", kind: "actions", cell: toggle },
              ]}
            />
          </div>
        )}
      </Loaded>
    </Card>
  );
}
