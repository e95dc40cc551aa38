// What the charts of the overview and the metrics view show.
import { TASK_CLASSES } from "../../api/cluster";
import type { Figure, Timed } from "../../api/history";
import { bytes, compact, millis, percent } from "../../lib/format";
import { greatest, sum } from "../../lib/numbers";
import { type Lines, type Measure, eachCore, eachNode, together } from "./timeline";

export interface ChartDefinition {
  title: string;
  unit?: string;
  format: (value: number | null) => string;
  lines: Lines;
}

function figure(name: Figure, factor = 1): Measure {
  return ({ [name]: value }) => value && value * factor;
}

function byNode(title: string, name: Figure, unit?: string): ChartDefinition {
  return { title, unit, format: name.endsWith("_bytes") ? bytes : compact, lines: eachNode(figure(name)) };
}

function latency(title: string, name: Timed): ChartDefinition {
  const lines = together(greatest, { p50: figure(`${name}_p50_us`, 1e-3), p99: figure(`${name}_p99_us`, 1e-3) });
  return { title, unit: "of the slowest node", format: millis, lines };
}

function rates(title: string, measures: Record<string, Measure>): ChartDefinition {
  return { title, unit: "per second", format: compact, lines: together(sum, measures) };
}

const hitRatio: Measure = (point) => {
  const [hits, misses] = [point.cache_hits ?? 0, point.cache_misses ?? 0];
  return hits + misses > 0 ? hits / (hits + misses) : null;
};

const CLASSES = TASK_CLASSES.map((name): [string, Measure] => [
  name,
  (point) => figure(`busy_${name}`, point.core_busy.length)(point),
]);

export const THROUGHPUT = byNode("SQL statements", "statements", "per second");
export const LATENCY = latency("SQL latency", "statement");

export const SECTIONS: Record<string, ChartDefinition[]> = {
  Processor: [
    { title: "Busy time by core", unit: "up to 12, the busiest", format: percent, lines: eachCore },
    {
      title: "Busy time by task class",
      unit: "100% is one core",
      format: percent,
      lines: together(sum, Object.fromEntries(CLASSES)),
    },
    { ...byNode("CPU time", "cpu", "of the process; 100% is one CPU"), format: percent },
    byNode("Queued tasks", "queued_tasks"),
    { title: "Stalls", unit: "per minute", format: compact, lines: eachNode(figure("stalls", 60)) },
    byNode("SQL sessions", "connections"),
  ],
  Requests: [
    THROUGHPUT,
    LATENCY,
    byNode("Key-value requests", "kv_requests", "per second"),
    latency("Key-value latency", "kv"),
    rates("Errors", { SQL: figure("statement_errors"), "Key-value": figure("kv_errors") }),
    rates("Contention", {
      Conflicts: figure("conflicts"),
      "Lock waits": figure("lock_waits"),
      Aborts: figure("aborts"),
    }),
  ],
  "Memory and disk": [
    byNode("Resident memory", "resident_bytes", "of the process"),
    byNode("Tracked memory", "memory_bytes", "memtables, cache, statements"),
    latency("Log sync latency", "sync"),
    byNode("Log syncs", "log_syncs", "per second"),
    byNode("Log writes", "log_written_bytes", "per second"),
    { title: "Block cache hit ratio", format: percent, lines: eachNode(hitRatio) },
    byNode("Free disk space", "disk_free_bytes"),
    byNode("SSTables", "sstable_bytes", "size on disk"),
  ],
  Replication: [
    byNode("Replication lag", "replication_lag", "operations, of the replica furthest behind"),
    {
      title: "Unhealthy tablets",
      format: compact,
      lines: together(greatest, {
        Unavailable: figure("unavailable_partitions"),
        "Under-replicated": figure("under_replicated_partitions"),
      }),
    },
    byNode("Pending hints", "hints"),
    byNode("Op log", "op_log", "operations"),
  ],
};
