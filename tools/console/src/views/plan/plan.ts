// Reads the output of `EXPLAIN (FORMAT JSON)` into a list of operators in tree order.
import { type Rows, cellText } from "../../lib/cells";
import { greatest, groupBy, sum } from "../../lib/numbers";

/** What an operator did in one tablet. */
export interface Fragment {
  tablet: number;
  node: string;
  core: number;
  estimatedRows?: number;
  rows: number;
  bytes?: number;
  timeMs?: number;
}

export interface Operator {
  title: string;
  /** Its index in `Plan.operators`, and that of its parent. */
  id: number;
  parent?: number;
  depth: number;
  hasInputs: boolean;
  subplan?: string;
  cost?: number;
  estimatedRows?: number;
  /** Over all loops. Missing if the operator was not run or not measured. */
  rows?: number;
  loops?: number;
  /** Includes the inputs. Below a Gather, it is the slowest fragment's. */
  timeMs?: number;
  startupMs?: number;
  details: [string, string][];
  fragments: Fragment[];
}

export interface Plan {
  operators: Operator[];
  executionMs?: number;
}

type Raw = Record<string, unknown>;

const STRUCTURAL =
  /^(Node Type|Subplan Name|Plans|Subplans|Shards|Tablets|(Startup|Total) Cost|Plan (Rows|Width)|Actual .*)$/;

const number = (value: unknown) => (typeof value === "number" ? value : undefined);
const string = (value: unknown) => (typeof value === "string" ? value : undefined);
const isObject = (value: unknown): value is Raw => typeof value === "object" && value !== null;
const objects = (value: unknown) => (Array.isArray(value) ? value.filter(isObject) : []);

function readFragment(raw: Raw): Fragment {
  return {
    tablet: number(raw.Tablet) ?? 0,
    node: string(raw["Node Name"]) ?? String(raw.Node),
    core: number(raw.Shard) ?? 0,
    estimatedRows: number(raw["Plan Rows"]),
    rows: number(raw.Rows) ?? 0,
    bytes: number(raw.Bytes),
    timeMs: number(raw.Time),
  };
}

function readOperator(raw: Raw): Omit<Operator, "id" | "depth" | "hasInputs"> {
  const details = Object.entries(raw).filter(([name]) => !STRUCTURAL.test(name));
  return {
    title: string(raw["Node Type"]) ?? "",
    subplan: string(raw["Subplan Name"]),
    cost: number(raw["Total Cost"]),
    estimatedRows: number(raw["Plan Rows"]),
    rows: number(raw["Actual Total Rows"]),
    loops: number(raw["Actual Loops"]),
    timeMs: number(raw["Actual Total Time"]),
    startupMs: number(raw["Actual Startup Time"]),
    details: details.map(([name, value]) => [name, Array.isArray(value) ? value.join(", ") : String(value)]),
    fragments: objects(raw.Tablets).map(readFragment),
  };
}

function parseDocument({ columns, rows }: Rows): Raw | undefined {
  if (columns.length !== 1 || columns[0]?.name !== "QUERY PLAN" || rows.length !== 1) return undefined;
  try {
    return objects(JSON.parse(cellText(rows[0]?.[0]) ?? ""))[0];
  } catch {
    return undefined;
  }
}

/** Undefined if the result is not a plan in JSON. */
export function readPlan(result: Rows): Plan | undefined {
  const document = parseDocument(result);
  if (!document || !isObject(document.Plan)) return undefined;
  const operators: Operator[] = [];
  // A stack in place of recursion, since a plan can be thousands of operators deep.
  const pending: { raw: Raw; parent?: Operator }[] = [{ raw: document.Plan }];
  for (let next; (next = pending.pop());) {
    const inputs = [...objects(next.raw.Plans), ...objects(next.raw.Subplans)];
    const place = { id: operators.length, parent: next.parent?.id, depth: (next.parent?.depth ?? -1) + 1 };
    const operator = { ...readOperator(next.raw), ...place, hasInputs: inputs.length > 0 };
    operators.push(operator);
    for (const raw of inputs.reverse()) pending.push({ raw, parent: operator });
  }
  return { operators, executionMs: number(document["Execution Time"]) };
}

/** The fragments of each node together. They run side by side, so a node's time is that of its slowest. */
export function byNode(fragments: Fragment[]) {
  const total = (members: Fragment[], name: "estimatedRows" | "timeMs", add: typeof sum) =>
    members.some((member) => member[name] !== undefined) ? add(members, (member) => member[name] ?? 0) : undefined;
  const groups = [...groupBy(fragments, ({ node }) => node)].sort(([a], [b]) =>
    a.localeCompare(b, "en", { numeric: true }),
  );
  return groups.map(([node, members]) => ({
    node,
    fragments: members.length,
    estimatedRows: total(members, "estimatedRows", sum),
    rows: sum(members, ({ rows }) => rows),
    timeMs: total(members, "timeMs", greatest),
  }));
}

/** A note if the estimate was wrong by a factor of ten or more, and by enough rows to matter. */
export function misestimate({ estimatedRows: estimate, rows, loops = 1 }: Operator): string | undefined {
  if (estimate === undefined || rows === undefined) return undefined;
  // The estimate of a broadcast or rescanned input is for one loop, so anything up to `loops` times as many is expected.
  const factor = rows > estimate ? rows / Math.max(estimate * loops, 1) : estimate / Math.max(rows, 1);
  const isFar = factor >= 10 && Math.abs(rows - estimate) >= 100;
  return isFar
    ? `${Math.round(Math.max(rows, estimate) / Math.max(Math.min(rows, estimate), 1))}× ${rows > estimate ? "more" : "fewer"}`
    : undefined;
}
