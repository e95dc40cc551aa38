// Turns the cumulative counters of two successive `/cluster/metrics` responses into rates and latencies.
import { COUNTERS, type Counter, type LiveCore, type Metrics, TASK_CLASSES, isLive } from "../api/cluster";
import { sum } from "./numbers";

/** Counters as rates per second, and the statements of the interval by latency bucket. */
export interface Load extends Record<Counter, number> {
  statementLatency: number[];
}

export interface CoreLoad extends Load {
  syncLatency: number[];
  /** The share of the interval for each of `TASK_CLASSES`, if the core reports it. */
  busy?: number[];
}

export interface Sample {
  /** A node is missing if none of its cores answered both times. */
  nodes: Map<string, Load>;
}

export function coreLoad(before: LiveCore, now: LiveCore): CoreLoad | undefined {
  const seconds = (now.uptime_ms - before.uptime_ms) / 1000;
  // After a restart the counters begin again at zero, and a difference means nothing.
  if (seconds <= 0 || COUNTERS.some((name) => now[name] < before[name])) return undefined;
  const added = (name: "statement_latency" | "sync_latency") =>
    now[name]?.counts.map((count, at) => count - (before[name]?.counts[at] ?? 0)) ?? [];
  const rates = COUNTERS.map((name) => [name, (now[name] - before[name]) / seconds]);
  const busy = TASK_CLASSES.map(
    (name) => ((now[`busy_${name}_us`] ?? NaN) - (before[`busy_${name}_us`] ?? NaN)) / 1e6 / seconds,
  );
  return {
    ...(Object.fromEntries(rates) as Record<Counter, number>),
    statementLatency: added("statement_latency"),
    syncLatency: added("sync_latency"),
    busy: busy.every((share) => share >= 0) ? busy : undefined,
  };
}

function combine(loads: Load[]): Load | undefined {
  const [first] = loads;
  if (!first) return undefined;
  const rates = COUNTERS.map((name) => [name, sum(loads, (load) => load[name])]);
  return {
    ...(Object.fromEntries(rates) as Record<Counter, number>),
    statementLatency: first.statementLatency.map((_, at) => sum(loads, (load) => load.statementLatency[at] ?? 0)),
  };
}

export function findCore(metrics: Metrics | undefined, node: string, core: number): LiveCore | undefined {
  return metrics?.nodes
    .find((other) => other.node === node)
    ?.cores.filter(isLive)
    .find((other) => other.core === core);
}

export function sampleBetween(before: Metrics, now: Metrics): Sample {
  const nodes = new Map<string, Load>();
  for (const { node, cores } of now.nodes) {
    const loads = cores.filter(isLive).flatMap((core) => {
      const earlier = findCore(before, node, core.core);
      return (earlier && coreLoad(earlier, core)) ?? [];
    });
    const load = combine(loads);
    if (load) nodes.set(node, load);
  }
  return { nodes };
}

/** The load of one node, or of all if none is named. */
export function loadOf(sample: Sample | undefined, node?: string): Load | undefined {
  return node ? sample?.nodes.get(node) : combine([...(sample?.nodes.values() ?? [])]);
}

/** A latency quantile in milliseconds, interpolated within its bucket; null if there were no requests. */
export function quantile(counts: number[], boundsUs: number[], fraction: number): number | null {
  let rank = sum(counts, (count) => count) * fraction;
  if (rank <= 0) return null;
  for (const [at, count] of counts.entries()) {
    const lower = boundsUs[at - 1] ?? 0;
    if (rank <= count) return (lower + (((boundsUs[at] ?? lower) - lower) * rank) / count) / 1000;
    rank -= count;
  }
  return null;
}
