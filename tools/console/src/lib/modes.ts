// The replication modes, and what each promises.
import { plural } from "./format";

export const MODE_NAMES = { raft: "Raft", leader: "Leader-follower", multi: "Multi-leader" };

/** The options of a table or namespace. Those of another mode are null or missing. */
export interface Mode {
  replication: keyof typeof MODE_NAMES;
  replication_factor: number;
  conflict?: string | null;
  write_quorum?: string | null;
  read_quorum?: string | null;
  sloppy?: boolean | null;
  sync_followers?: number | null;
  failover?: string | null;
}

/** How many of `replicas` a declared quorum needs. */
export function quorumSize(quorum: string | null | undefined, replicas: number): number {
  if (quorum === "one") return 1;
  if (quorum === "all") return replicas;
  return Math.min(Number(quorum) || Math.floor(replicas / 2) + 1, replicas);
}

/** One sentence on what a table can lose in a cluster of `nodes`, at its own quorums. */
export function guarantee(mode: Mode, nodes: number): string {
  const replicas = Math.max(1, Math.min(mode.replication_factor, nodes));
  if (mode.replication === "multi") return multiGuarantee(mode, replicas, nodes);
  if (replicas === 1) return "There is only one replica, so losing its disk loses everything.";
  if (mode.replication === "raft") {
    const majority = quorumSize("quorum", replicas);
    return `No acknowledged write is lost unless ${majority} of the ${replicas} replicas lose their disks.`;
  }
  const followers = Math.min(mode.sync_followers ?? 0, replicas - 1);
  if (followers === 0)
    return "A failover can lose the latest acknowledged writes; the old leader lists them as divergent rows when it returns.";
  const waits = `A write waits for ${plural(followers, "follower")}`;
  return mode.failover === "sequential" && followers < replicas - 1
    ? `${waits}, but a sequential failover can choose another one and lose it.`
    : `${waits}, so only a forced failover can lose an acknowledged write.`;
}

function multiGuarantee(mode: Mode, replicas: number, nodes: number): string {
  const [written, read] = [quorumSize(mode.write_quorum, replicas), quorumSize(mode.read_quorum, replicas)];
  const conflicts =
    mode.conflict === "vector"
      ? "Concurrent writes are all kept as siblings"
      : mode.conflict === "crdt"
        ? "Counters and sets keep every concurrent update, other values only the latest"
        : "Of concurrent writes to a key, all but the latest are lost";
  if (replicas === 1) return `${conflicts}; there is only one replica, so losing its disk loses everything.`;
  const holders =
    written === 1
      ? "the node that acknowledged it loses its disk"
      : `the ${written} nodes that acknowledged it lose their disks`;
  const hasSubstitutes = mode.sloppy && nodes > replicas;
  const reads = written + read <= replicas || hasSubstitutes ? ", and reads can be stale" : "";
  return `${conflicts}; a write is lost if ${holders} before it spreads${reads}.`;
}

/** The wall-clock time in a write's timestamp, in milliseconds since 1970. */
export function stampMillis(timestamp: string): number {
  return Number(BigInt(timestamp) >> 22n);
}
