import { request } from "./http";

export interface SqlSession {
  pid: number;
  node: string;
  user: string;
  /** Differs from `user` if the node has no authentication and no role of that name. */
  role: string | null;
  database: string | null;
  application: string;
  state: string;
  /** How long it has been in its state. */
  state_ms: number | null;
  query: string;
  blocked_by: number[];
}

export interface StatementTimes {
  query: string;
  user: string | null;
  database: string | null;
  calls: number;
  rows: number;
  total_ms: number;
  mean_ms: number;
  max_ms: number;
}

export interface Activity {
  sessions: SqlSession[];
  session_count: number;
  statements: StatementTimes[];
  statement_count: number;
  /** Of all statements, whatever the search. */
  total_ms: number;
  missing_nodes: string[];
}

export const ORDERS = ["total_ms", "calls", "mean_ms", "max_ms", "rows"] as const;
export type Order = (typeof ORDERS)[number];

export function loadActivity(order: Order, search: string | undefined, signal: AbortSignal): Promise<Activity> {
  return request("GET", "/activity", { query: { order, search }, signal });
}

export async function stopSession(action: "cancel_statement" | "terminate_session", pid: number): Promise<void> {
  await request("POST", `/actions/${action}`, { query: { pid } });
}
