import { useState } from "preact/hooks";
import { type Replica, loadPartitions, loadReplicas } from "../../api/partitions";
import type { Comparison, ReplicatedTable } from "../../api/replication";
import { tableAddress } from "../../app/router";
import { dottedName } from "../../lib/quote";
import { useResource } from "../../lib/resource";
import { Button } from "../../ui/Button";
import { Facts } from "../../ui/Facts";
import { Card } from "../../ui/Layout";
import { type Action, confirm } from "../../ui/confirm";
import { Guarantee } from "../Guarantee";
import { SIBLINGS_FILTER } from "../data/rowSql";
import { DivergentRows } from "./DivergentRows";
import { Fingerprints } from "./Fingerprints";
import { Hints } from "./Hints";
import { Nodes } from "./Nodes";
import { Replicas } from "./Replicas";
import { Topology } from "./Topology";
import { antiEntropyAction, failoverAction } from "./actions";
import { REFRESH_MS } from "./refresh";

async function loadTableReplicas(table: ReplicatedTable, signal: AbortSignal): Promise<Replica[]> {
  const [{ partitions }, replicas] = await Promise.all([loadPartitions(table, signal), loadReplicas(signal)]);
  const tablets = new Set(partitions.map(({ tablet }) => tablet));
  return replicas.filter(({ tablet }) => tablets.has(tablet));
}

export function TableReplication({ table }: { table: ReplicatedTable }) {
  const replicas = useResource([], (signal) => loadTableReplicas(table, signal), REFRESH_MS);
  const [comparison, setComparison] = useState<Comparison>();
  const act = (action: Action) => confirm(action, replicas.reload);
  const mode = table.replication;
  const tablets = replicas.data && new Set(replicas.data.map(({ tablet }) => tablet));
  const followers = [...new Set(replicas.data?.filter(({ role }) => role === "follower").map(({ node }) => node))];
  const actions = (
    <>
      {table.conflict === "vector" && (
        <a class="button" href={tableAddress("data", table, SIBLINGS_FILTER)}>
          Rows with siblings
        </a>
      )}
      <a class="button" href={tableAddress("partitions", table)}>
        Partition map
      </a>
      {mode === "multi" && <Button onClick={() => act(antiEntropyAction(table, setComparison))}>Anti-entropy</Button>}
      {mode === "leader" && (
        <Button
          disabled={followers.length === 0}
          title={followers.length === 0 ? "There is no follower" : undefined}
          onClick={() => act(failoverAction(table, followers.sort()))}
        >
          Fail over
        </Button>
      )}
    </>
  );
  return (
    <>
      <Card title={dottedName(table)} actions={actions}>
        <Guarantee mode={table} />
        <div class="fact-tiles">
          <Facts items={options(table)} />
        </div>
      </Card>
      {comparison && <Fingerprints comparison={comparison} onClose={() => setComparison(undefined)} />}
      {mode === "multi" && replicas.data && <Topology topology={table.topology ?? "mesh"} replicas={replicas.data} />}
      <Replicas mode={mode} replicas={replicas} />
      {mode === "leader" && <Nodes replicas={replicas} />}
      {mode === "leader" && <DivergentRows database={table.database} table={table} />}
      {mode === "multi" && (
        <div class="columns">
          <Nodes replicas={replicas} />
          {tablets && <Hints tablets={tablets} />}
        </div>
      )}
    </>
  );
}

function options(table: ReplicatedTable): [string, string][] {
  const all: [string, string | number | boolean | null | undefined][] = [
    ["Replication factor", table.replication_factor],
    ["Conflict", table.conflict],
    ["Write quorum", table.write_quorum],
    ["Read quorum", table.read_quorum],
    ["Sloppy", table.sloppy],
    ["Sync followers", table.sync_followers],
    ["Failover", table.failover],
  ];
  return all.filter(([, value]) => value != null).map(([name, value]) => [name, String(value)]);
}
