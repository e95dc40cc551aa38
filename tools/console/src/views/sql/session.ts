// The state of the SQL editor. It lives outside the view, so that a statement goes on while the user looks elsewhere.
import { ApiError, asError } from "../../api/http";
import { DEFAULT_DATABASE, type SqlResult, execute } from "../../api/sql";
import { address, navigate } from "../../app/router";
import { type Json, parseJson } from "../../lib/json";
import { loadSavedText, save } from "../../lib/saved";
import { mayHoldPassword } from "../../lib/secrets";
import { Store } from "../../lib/store";
import { genericPlan } from "./genericPlan";
import { remember } from "./history";
import { type Span, hasParameters, offsetOfPosition, tokenAt } from "./statements";

export type Outcome =
  | { state: "running"; started: number }
  | { state: "done"; id: number; result: SqlResult; elapsedMs: number }
  | { state: "failed"; error: Error; place?: { line: number; column: number } }
  | { state: "cancelled" };

export type Pane = "results" | "plan";

export const EXPLAIN = "EXPLAIN (FORMAT JSON) ";
const EXAMPLE = "SELECT table_name, partitioning, partitions, replication_factor\nFROM system.tables;\n";

export const text = new Store(loadSavedText("sql", EXAMPLE));
export const database = new Store(loadSavedText("database", DEFAULT_DATABASE));
export const parameters = new Store("");
export const outcomes = new Store<Partial<Record<Pane, Outcome>>>({});
/** The error to mark in the editor, valid only while the editor holds `text`. */
export const errorMark = new Store<(Span & { message: string; text: string }) | null>(null);
/** Grows whenever a statement may have changed the schema. */
export const catalogVersion = new Store(0);

text.subscribe((sql) => save("sql", mayHoldPassword(sql) ? null : sql));
database.subscribe((name) => save("database", name));

let running: AbortController | undefined;
let lastId = 0;

export function isRunning(): boolean {
  return running !== undefined;
}

export function cancel(): void {
  running?.abort();
}

/** Replaces the editor's text. What was there can be restored with undo, or from the history if it was run. */
export function openInEditor(name: string, sql: string): void {
  database.set(name);
  text.set(sql);
  navigate(address("sql"));
}

function readParameters(sql: string): Json[] | undefined {
  if (!hasParameters(sql) || parameters.value.trim() === "") return undefined;
  try {
    const values = parseJson(parameters.value);
    if (Array.isArray(values)) return values;
  } catch {
    // Reported below, like any other text that is no array.
  }
  throw new ApiError({ message: "The parameters are not a JSON array", hint: 'Write them as in [42, "text", null].' });
}

/** Runs a part of the editor's text, with `prefix` in front, and puts the outcome into a pane. */
export async function run(pane: Pane, span: Span, prefix = ""): Promise<void> {
  if (running) return;
  const controller = (running = new AbortController());
  const [whole, name, started] = [text.value, database.value, performance.now()];
  const sql = whole.slice(span.from, span.to);
  const show = (outcome: Outcome) => outcomes.set({ ...outcomes.value, [pane]: outcome });
  errorMark.set(null);
  show({ state: "running", started });
  let outcome: Outcome;
  try {
    const params = readParameters(sql);
    const result = await (prefix === EXPLAIN && !params
      ? genericPlan(name, prefix + sql, controller.signal)
      : execute(name, { sql: prefix + sql, params }, controller.signal));
    outcome = { state: "done", id: ++lastId, result, elapsedMs: performance.now() - started };
  } catch (thrown) {
    const error = asError(thrown);
    outcome = controller.signal.aborted
      ? { state: "cancelled" }
      : { state: "failed", error, place: markError(error, whole, span, prefix) };
  }
  running = undefined;
  show(outcome);
  remember({
    sql: sql.trim(),
    database: name,
    time: Date.now(),
    elapsedMs: performance.now() - started,
    failed: outcome.state !== "done",
  });
  if (/\b(create|alter|drop)\b/i.test(sql)) catalogVersion.set(catalogVersion.value + 1);
}

function markError(
  error: Error,
  whole: string,
  span: Span,
  prefix: string,
): { line: number; column: number } | undefined {
  const position = error instanceof ApiError ? error.body.position : undefined;
  if (!position) return undefined;
  const sql = whole.slice(span.from, span.to);
  const token = tokenAt(sql, offsetOfPosition(sql, position - prefix.length));
  const from = span.from + token.from;
  errorMark.set({ from, to: span.from + token.to, message: error.message, text: whole });
  const lines = whole.slice(0, from).split("\n");
  return { line: lines.length, column: Array.from(lines.at(-1) ?? "").length + 1 };
}
