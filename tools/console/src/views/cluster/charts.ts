// What the charts of the overview and the metrics view show.
import { bytes, compact, millis, percent } from "../../lib/format";
import { type Load, quantile } from "../../lib/samples";

type Measure = (load: Load, boundsUs: number[]) => number | null;

export interface ChartDefinition {
  title: string;
  unit?: string;
  format: (value: number | null) => string;
  /** One line for each node, or named lines for the nodes together. */
  lines: Measure | Record<string, Measure>;
}

function latency(title: string, name: "statementLatency" | "kvLatency"): ChartDefinition {
  const at =
    (fraction: number): Measure =>
    (load, bounds) =>
      quantile(load[name], bounds, fraction);
  return { title, format: millis, lines: { p50: at(0.5), p90: at(0.9), p99: at(0.99) } };
}

function hitRatio({ cache_hits: hits, cache_misses: misses }: Load): number | null {
  return hits + misses > 0 ? hits / (hits + misses) : null;
}

const RATE = { unit: "per second", format: compact };

export const THROUGHPUT: ChartDefinition = { title: "SQL statements", ...RATE, lines: (load) => load.statements };
export const LATENCY = latency("SQL latency", "statementLatency");

export const CHARTS: ChartDefinition[] = [
  THROUGHPUT,
  LATENCY,
  { title: "Key-value requests", ...RATE, lines: (load) => load.kv_requests },
  latency("Key-value latency", "kvLatency"),
  { title: "Errors", ...RATE, lines: { SQL: (load) => load.statement_errors, "Key-value": (load) => load.kv_errors } },
  {
    title: "Contention",
    ...RATE,
    lines: {
      Conflicts: (load) => load.conflicts,
      "Lock waits": (load) => load.lock_waits,
      Aborts: (load) => load.aborts,
    },
  },
  { title: "Log writes", unit: "per second", format: bytes, lines: (load) => load.log_written_bytes },
  { title: "Log syncs", ...RATE, lines: (load) => load.log_syncs },
  { title: "Memory", unit: "memtables, cache, statements", format: bytes, lines: (load) => load.memory_bytes },
  { title: "Block cache hit ratio", format: percent, lines: hitRatio },
  { title: "SSTables", unit: "size on disk", format: bytes, lines: (load) => load.sstable_bytes },
  { title: "SQL sessions", format: compact, lines: (load) => load.connections },
];
