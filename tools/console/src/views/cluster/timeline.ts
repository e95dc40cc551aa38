// Lines up the samples of the nodes, and makes the lines of charts from them.
import type { History, Point } from "../../api/history";
import { greatest, sum } from "../../lib/numbers";
import type { Series } from "../../ui/Chart";

export interface Timeline {
  seconds: number[];
  /** A point for each of `seconds`, unless the node has none for that step. */
  nodes: { node: string; points: (Point | undefined)[] }[];
}

export type Measure = (point: Point) => number | null | undefined;
export type Lines = (timeline: Timeline) => Series[];

const CORE_LINES_MAX = 12;

/** Of one node, or of all if none is named. */
export function timelineOf(history: History, only?: string): Timeline {
  const nodes = history.nodes.filter(({ node }) => only === undefined || node === only);
  const sampled = [...new Set(nodes.flatMap(({ samples }) => samples.map((point) => point.time_ms)))].sort(
    (a, b) => a - b,
  );
  // The nodes record a step at slightly different times. Until all have, a sum over them would end in a false drop.
  const previous = (sampled.at(-1) ?? 0) - history.step_ms;
  if (nodes.some(({ samples }) => samples.at(-1)?.time_ms === previous)) sampled.pop();
  // One empty step breaks the lines where no node has samples.
  const times = sampled.flatMap((time, at) =>
    (sampled[at + 1] ?? time) > time + history.step_ms ? [time, time + history.step_ms] : time,
  );
  return {
    seconds: times.map((time) => time / 1000),
    nodes: nodes.map(({ node, samples }) => {
      const byTime = new Map(samples.map((point) => [point.time_ms, point]));
      return { node, points: times.map((time) => byTime.get(time)) };
    }),
  };
}

const valuesOf = (points: (Point | undefined)[], measure: Measure) =>
  points.map((point) => (point && measure(point)) ?? null);

export function eachNode(measure: Measure): Lines {
  return ({ nodes }) => nodes.map(({ node, points }) => ({ label: node, values: valuesOf(points, measure) }));
}

/** A line for each core, or for the busiest ones if there are too many to tell apart. */
export const eachCore: Lines = ({ nodes }) => {
  const lines = nodes.flatMap(({ node, points }) =>
    Array.from({ length: greatest(points, (point) => point?.core_busy.length ?? 0) }, (_, core) => ({
      label: `${node}/${core}`,
      values: valuesOf(points, (point) => point.core_busy[core]),
    })),
  );
  const area = ({ values }: Series) => sum(values, (value) => value ?? 0);
  const busiest = [...lines].sort((a, b) => area(b) - area(a)).slice(0, CORE_LINES_MAX);
  return lines.filter((line) => busiest.includes(line));
};

/** Named lines, each with the `sum` or the `greatest` of the nodes' values. */
export function together(combine: typeof sum, measures: Record<string, Measure>): Lines {
  return ({ seconds, nodes }) =>
    Object.entries(measures).map(([label, measure]) => {
      const byNode = nodes.map(({ points }) => valuesOf(points, measure));
      const known = seconds.map((_, at) => byNode.flatMap((values) => values[at] ?? []));
      return { label, values: known.map((values) => (values.length > 0 ? combine(values, (value) => value) : null)) };
    });
}
