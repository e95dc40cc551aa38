import { loadNodes } from "../../api/cluster";
import { type Partition, type Replica, loadHotPartitions, loadPartitions, loadReplicas } from "../../api/partitions";
import type { ReplicatedTable } from "../../api/replication";
import { groupBy } from "../../lib/numbers";

/** A table's partitions with the replicas that store them. */
export interface TableLayout {
  partitions: Partition[];
  /** Whether they are ranges of keys. An `auto` table without a usable key is hashed. */
  isRange: boolean;
  nodes: string[];
  byTablet: Map<number, Replica[]>;
  hot: Set<number>;
  /** False for a multi-leader table, whose replicas are all alike. */
  hasLeaders: boolean;
}

export async function loadLayout(table: ReplicatedTable, signal: AbortSignal): Promise<TableLayout> {
  const [{ partitioner, partitions }, nodes, replicas, hot] = await Promise.all([
    loadPartitions(table, signal),
    loadNodes(signal),
    loadReplicas(signal),
    loadHotPartitions(table, signal),
  ]);
  // During an outage, `owner` is only the node that should lead.
  const down = new Set(replicas.filter(({ state }) => state === "unavailable").map(({ tablet }) => tablet));
  return {
    partitions: partitions.map((partition) => (down.has(partition.tablet) ? { ...partition, owner: null } : partition)),
    isRange: partitioner === "range",
    nodes: nodes.map(({ node }) => node),
    byTablet: groupBy(replicas, ({ tablet }) => tablet),
    hot: new Set(hot),
    hasLeaders: table.replication !== "multi",
  };
}

/** The colour step of a partition's load: 0 if it is idle, otherwise 1 to 5. Even load stays in the cool colours. */
export function heat(ops: number, mean: number): number {
  return ops > 0 ? 1 + [0.5, 1.5, 2, 3].filter((factor) => ops > mean * factor).length : 0;
}
