// The graph of a multi-leader table: which node pushes to which, and where to draw it.
import type { Link } from "../../api/replication";
import { groupBy, sum } from "../../lib/numbers";

export interface Edge {
  source: string;
  target: string;
  ops: number;
  /** False for a link that carries operations although the topology lacks it. */
  isDeclared: boolean;
}

export interface Point {
  x: number;
  y: number;
}

export const WIDTH = 520;
export const HEIGHT = 320;
export const NODE_RADIUS = 28;
/** How far the middle of an edge lies beside the straight line, so that the two directions do not overlap. */
const BEND = 16;

/** Whether a topology has an edge. `nodes` are in the order of their numbers. */
function declaredIn(topology: string, nodes: string[]): (source: string, target: string) => boolean {
  if (topology === "mesh") return () => true;
  if (topology === "star") return (source, target) => source === nodes[0] || target === nodes[0];
  if (topology === "ring") return (source, target) => target === nodes[(nodes.indexOf(source) + 1) % nodes.length];
  const graph = new Map(Object.entries(JSON.parse(topology) as Record<string, string[]>));
  const named = new Set([...graph].flat(2));
  // A node that the graph does not name is linked with all others.
  return (source, target) => !named.has(source) || !named.has(target) || Boolean(graph.get(source)?.includes(target));
}

/** The topology's edges and the others that were used, with the operations of all `links` over each. */
export function edgesOf(topology: string, nodes: string[], links: Link[]): Edge[] {
  const isDeclared = declaredIn(topology, nodes);
  const byEnds = groupBy(links, ({ source, target }) => JSON.stringify([source, target]));
  const edge = (source: string, target: string) => ({
    source,
    target,
    ops: sum(byEnds.get(JSON.stringify([source, target])) ?? [], (link) => link.ops_pushed),
    isDeclared: isDeclared(source, target),
  });
  return nodes
    .flatMap((source) => nodes.filter((target) => target !== source).map((target) => edge(source, target)))
    .filter((found) => found.isDeclared || found.ops > 0);
}

/** Places the nodes around an ellipse, and with `hasHub` the first one in its centre. */
export function positions(nodes: string[], hasHub: boolean): Map<string, Point> {
  const centre = { x: WIDTH / 2, y: HEIGHT / 2 };
  const skipped = hasHub && nodes.length > 3 ? 1 : 0;
  const around = nodes.length - skipped;
  const place = (at: number): Point => {
    if (at < 0) return centre;
    const angle = (2 * Math.PI * at) / around - (around === 2 ? Math.PI : Math.PI / 2);
    // A triangle reaches only half as far below the centre as above it.
    const [stretch, shift] = around === 3 ? [1.25, 38] : [1, 0];
    return { x: centre.x + 190 * Math.cos(angle), y: centre.y + shift + 122 * stretch * Math.sin(angle) };
  };
  return new Map(nodes.map((node, at) => [node, place(at - skipped)]));
}

/** The SVG path of an edge between the rims of two nodes, and the place of its label. */
export function curve(from: Point, to: Point): { path: string; label: Point } {
  const [dx, dy] = [to.x - from.x, to.y - from.y];
  const length = Math.hypot(dx, dy);
  const beside = (along: number, distance: number) => ({
    x: from.x + dx * along + (dy / length) * distance,
    y: from.y + dy * along - (dx / length) * distance,
  });
  const control = beside(0.5, 2 * BEND);
  const rim = ({ x, y }: Point, gap: number) => {
    const share = (NODE_RADIUS + gap) / Math.hypot(control.x - x, control.y - y);
    return `${x + (control.x - x) * share} ${y + (control.y - y) * share}`;
  };
  return { path: `M${rim(from, 2)} Q${control.x} ${control.y} ${rim(to, 5)}`, label: beside(0.5, BEND + 3) };
}
