import { type TableName, dottedName } from "../lib/quote";
import { request } from "./http";

export interface ColumnStatistics {
  name: string;
  type: string;
  distinct: number | null;
  null_fraction: number | null;
  average_bytes: number | null;
  most_common: { value: string; fraction: number }[];
  /** Ascending bounds of buckets with equally many of the values that are neither NULL nor most common. */
  histogram: string[];
}

export interface TableStatistics {
  /** Null if the table was never analyzed. */
  row_count: number | null;
  analyzed_at: string | null;
  columns: ColumnStatistics[];
}

const segment = (table: TableName) => encodeURIComponent(dottedName(table));

export function loadStatistics(table: TableName, signal: AbortSignal): Promise<TableStatistics> {
  return request("GET", `/stats/table/${segment(table)}/columns`, { query: { database: table.database }, signal });
}

export function analyze(table: TableName): Promise<{ row_count: number | null }> {
  return request("POST", `/actions/analyze/${segment(table)}`, { query: { database: table.database } });
}
