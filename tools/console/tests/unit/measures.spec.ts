import { expect, test } from "@playwright/test";
import { COUNTERS, type Core, type LiveCore, type Metrics, TASK_CLASSES } from "../../src/api/cluster";
import type { ColumnStatistics } from "../../src/api/statistics";
import { sum } from "../../src/lib/numbers";
import { coreLoad, loadOf, quantile, sampleBetween } from "../../src/lib/samples";
import { eachCore, timelineOf, together } from "../../src/views/cluster/timeline";
import { byNode, misestimate, readPlan } from "../../src/views/plan/plan";
import { equalWidthBins } from "../../src/views/schema/bins";

function core(uptime: number, statements: number): LiveCore {
  const zeros = Object.fromEntries(COUNTERS.map((name) => [name, 0]));
  const latency = { counts: [statements, 0] };
  return {
    ...zeros,
    core: 0,
    state: "up",
    uptime_ms: uptime,
    statements,
    statement_latency: latency,
  } as LiveCore;
}

const metrics = (...cores: Core[]): Metrics => ({
  time_ms: 0,
  latency_bounds_us: [1],
  nodes: cores.map((one, at) => ({ node: `n${at}`, state: "up", cores: [one] })),
});

test("rates leave out a node that restarted or did not answer", () => {
  const before = metrics(core(1000, 10), core(1000, 0), core(9000, 500), core(1000, 500), core(1000, 5));
  const now = metrics(core(3000, 30), core(5000, 8), core(100, 600), core(2000, 3), { core: 0, state: "unreachable" });
  const sample = sampleBetween(before, now);
  expect([...sample.nodes.keys()]).toEqual(["n0", "n1"]);
  expect(loadOf(sample, "n0")?.statements).toBe(10);
  expect(loadOf(sample)).toMatchObject({ statements: 12, statementLatency: [28, 0] });
});

test("busy time is a share of the interval, and unknown on a node that does not report it", () => {
  const idle = Object.fromEntries(TASK_CLASSES.map((name) => [`busy_${name}_us`, 0]));
  const now = { ...core(3000, 0), ...idle, busy_log_us: 500_000 };
  expect(coreLoad({ ...core(1000, 0), ...idle }, now)?.busy).toEqual([0, 0.25, 0, 0, 0, 0, 0]);
  expect(coreLoad(core(1000, 0), core(3000, 2))).toMatchObject({ statements: 1, busy: undefined });
});

test("the history of nodes lines up, keeps its gaps, and shows the busiest cores", () => {
  const node = (name: string, seconds: number[], busy: number[]) => ({
    node: name,
    samples: seconds.map((second) => ({ time_ms: second * 1000, stalls: 1, core_busy: busy })),
  });
  const nodes = [node("a", [10, 20, 90], Array<number>(16).fill(0.1)), node("b", [20], [0, 0.9])];
  const history = { time_ms: 0, step_ms: 10_000, missing_nodes: [], nodes };
  const timeline = timelineOf(history);
  expect(timeline.seconds).toEqual([10, 20, 30, 90]);
  expect(together(sum, { stalls: (point) => point.stalls })(timeline)[0]?.values).toEqual([1, 2, null, 1]);
  expect(eachCore(timeline).slice(11)).toEqual([{ label: "b/1", values: [null, 0.9, null, null] }]);
  expect(timelineOf(history, "b").seconds).toEqual([20]);
  const unfinished = { ...history, nodes: [node("a", [10, 20], []), node("b", [10], [])] };
  expect(together(sum, { stalls: (point) => point.stalls })(timelineOf(unfinished))[0]?.values).toEqual([2]);
  expect(timelineOf(unfinished, "a").seconds).toEqual([10, 20]);
});

test("quantiles are interpolated within their bucket", () => {
  const bounds = [1000, 2000, 4000];
  expect([0.25, 0.75, 1].map((fraction) => quantile([50, 0, 50, 0], bounds, fraction))).toEqual([0.5, 3, 4]);
  expect(quantile([0, 0, 0, 9], bounds, 0.5)).toBe(4);
  expect(quantile([0, 0, 0, 0], bounds, 0.5)).toBeNull();
});

test("histogram bars keep the share of the rows and show the skew", () => {
  const column: ColumnStatistics = {
    name: "c",
    type: "integer",
    distinct: 9,
    null_fraction: 0.1,
    average_bytes: 4,
    most_common: [{ value: "24", fraction: 0.3 }],
    histogram: ["0", "1", "21"],
  };
  const bins = equalWidthBins(column) ?? [];
  expect(sum(bins, ({ fraction }) => fraction)).toBeCloseTo(0.9);
  expect([0, 1, 22, 23].map((at) => bins[at]?.fraction.toFixed(3))).toEqual(["0.300", "0.015", "0.000", "0.300"]);
  expect(equalWidthBins({ ...column, type: "text" })).toBeUndefined();
  expect(equalWidthBins({ ...column, histogram: ["0", "Infinity"] })).toBeUndefined();
  expect(
    equalWidthBins({ ...column, type: "date", most_common: [], histogram: ["2024-01-01", "2024-01-25"] })?.[1]?.from,
  ).toBe("2024-01-02");
});

test("a plan is listed in tree order, with fragments summed by node", () => {
  const Tablets = [5, 7].map((Rows) => ({ Tablet: Rows, "Node Name": "a", Rows, Time: Rows }));
  const scan = { "Node Type": "Scan", "Plan Rows": 10, "Actual Total Rows": 500, Filter: "x", Tablets };
  const root = {
    "Node Type": "Join",
    Plans: [{ "Node Type": "Gather", Plans: [scan] }, { "Node Type": "Values" }],
    Subplans: [{ "Node Type": "Result" }],
  };
  const result = (text: string) => ({ columns: [{ name: "QUERY PLAN", type: "text" }], rows: [[text]] });
  const operators = readPlan(result(JSON.stringify([{ Plan: root }])))?.operators ?? [];
  expect(operators.map(({ title, depth }) => `${depth} ${title}`)).toEqual([
    "0 Join",
    "1 Gather",
    "2 Scan",
    "1 Values",
    "1 Result",
  ]);
  expect(operators[2]?.details).toEqual([["Filter", "x"]]);
  expect(operators.map(misestimate).filter(Boolean)).toEqual(["50× more"]);
  expect(byNode(operators[2]?.fragments ?? [])).toEqual([
    { node: "a", fragments: 2, rows: 12, timeMs: 7, estimatedRows: undefined },
  ]);
  expect(readPlan(result("Seq Scan on t"))).toBeUndefined();
});
