import { loadNodes } from "../../api/cluster";
import type { Replica } from "../../api/partitions";
import { loadLinks } from "../../api/replication";
import { compact, count, plural } from "../../lib/format";
import { greatest } from "../../lib/numbers";
import { useResource } from "../../lib/resource";
import { Badge, toneOf } from "../../ui/Badge";
import { Card } from "../../ui/Layout";
import { Meter } from "../../ui/Meter";
import { Empty, Loaded } from "../../ui/States";
import { Table } from "../../ui/Table";
import { type Edge, HEIGHT, NODE_RADIUS, WIDTH, curve, edgesOf, positions } from "./graph";
import { REFRESH_MS } from "./refresh";

/** More labels would cover each other. The table beside the graph has all figures. */
const LABELS_MAX = 12;
const NAME_LENGTH_MAX = 8;

async function loadGraph(signal: AbortSignal) {
  const [nodes, links] = await Promise.all([loadNodes(signal), loadLinks(signal)]);
  return { nodes: nodes.map(({ node }) => node), links };
}

export function Topology({ topology, replicas }: { topology: string; replicas: Replica[] }) {
  const graph = useResource([], loadGraph, REFRESH_MS);
  const tablets = new Set(replicas.map(({ tablet }) => tablet));
  return (
    <Card title="Topology" note={topology.startsWith("{") ? "custom graph" : topology} flush>
      <Loaded resource={graph}>
        {({ nodes, links }) => {
          if (nodes.length < 2) return <Empty title="There are no links">They need a second node.</Empty>;
          const own = links.filter(({ tablet }) => tablets.has(tablet));
          const edges = edgesOf(topology, nodes, own);
          return (
            <div class="topology">
              <figure>
                <Graph nodes={nodes} edges={edges} hasHub={topology === "star"} replicas={replicas} />
                <figcaption class="muted">
                  Operations pushed since each node started, with those of other tables in the same tablets. A dashed
                  link is not in this table's topology.
                </figcaption>
              </figure>
              <Links edges={edges} />
            </div>
          );
        }}
      </Loaded>
    </Card>
  );
}

function nodeState(node: string, replicas: Replica[]): [kind: string, text: string] {
  const own = replicas.filter((replica) => replica.node === node);
  const worst = own.find(({ state }) => toneOf(state) === "bad") ?? own.find(({ state }) => state !== "ok") ?? own[0];
  return worst ? [toneOf(worst.state), worst.state] : ["absent", "no replica"];
}

function Graph(props: { nodes: string[]; edges: Edge[]; hasHub: boolean; replicas: Replica[] }) {
  const { nodes, edges, hasHub, replicas } = props;
  const places = positions(nodes, hasHub);
  const most = greatest(edges, ({ ops }) => ops) || 1;
  const drawn = edges.flatMap((edge) => {
    const [from, to] = [places.get(edge.source), places.get(edge.target)];
    return from && to ? { ...edge, ...curve(from, to) } : [];
  });
  const name = `${plural(nodes.length, "node")} and ${plural(edges.length, "link")}`;
  return (
    <svg class="graph" viewBox={`0 0 ${WIDTH} ${HEIGHT}`} role="img" aria-label={name}>
      <marker
        id="arrow"
        viewBox="0 0 10 10"
        refX={7}
        refY={5}
        markerWidth={11}
        markerHeight={11}
        markerUnits="userSpaceOnUse"
        orient="auto"
      >
        <path d="M0 0L10 5L0 10z" />
      </marker>
      {drawn.map(({ source, target, ops, isDeclared, path }) => (
        <path
          key={path}
          class={`graph-link ${isDeclared ? "" : "undeclared"} ${ops > 0 ? "used" : ""}`}
          d={path}
          stroke-width={1.25 + (1.75 * ops) / most}
          marker-end="url(#arrow)"
        >
          <title>{`${source} to ${target}: ${plural(ops, "operation")}`}</title>
        </path>
      ))}
      {drawn.length <= LABELS_MAX &&
        drawn.map(({ ops, path, label }) => (
          <text key={path} class="graph-label" {...label}>
            {compact(ops)}
          </text>
        ))}
      {[...places].map(([node, { x, y }]) => {
        const [kind, state] = nodeState(node, replicas);
        return (
          <g key={node} class={`graph-node ${kind}`} transform={`translate(${x} ${y})`}>
            <title>{`${node}: ${state}`}</title>
            <circle r={NODE_RADIUS} />
            <text y={-5}>{node.length > NAME_LENGTH_MAX ? `…${node.slice(1 - NAME_LENGTH_MAX)}` : node}</text>
            <text y={9} class="graph-state">
              {state === "unreachable" ? "down" : state}
            </text>
          </g>
        );
      })}
    </svg>
  );
}

function Links({ edges }: { edges: Edge[] }) {
  const most = greatest(edges, ({ ops }) => ops);
  return (
    <Table
      label="Links"
      rows={edges}
      columns={[
        { title: "From", cell: ({ source }) => source },
        {
          title: "To",
          cell: ({ target, isDeclared }) => (
            <>
              {target} {!isDeclared && <Badge>not in the topology</Badge>}
            </>
          ),
        },
        {
          title: "Operations pushed",
          kind: "number",
          cell: ({ ops }) => <Meter value={ops} max={most} text={count(ops)} />,
        },
      ]}
    />
  );
}
