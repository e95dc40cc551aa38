import { type Core, type Gauge, type Metrics, isLive } from "../../api/cluster";
import type { Monitor } from "../../app/monitor";
import { address } from "../../app/router";
import { NONE, bytes, compact, count, millis, uptime } from "../../lib/format";
import { sum } from "../../lib/numbers";
import { type Load, coreLoad, findCore, loadOf } from "../../lib/samples";
import { StateBadge, toneOf } from "../../ui/Badge";
import { Meter } from "../../ui/Meter";
import { Table } from "../../ui/Table";

interface Props {
  state: Monitor;
  metrics: Metrics;
}

function total(cores: Core[], gauge: Gauge): number | undefined {
  const live = cores.filter(isLive);
  return live.length > 0 ? sum(live, (core) => core[gauge]) : undefined;
}

const requests = (load: Load | undefined) => compact(load && load.statements + load.kv_requests);

function Memory({ cores }: { cores: Core[] }) {
  const [used, limit] = [total(cores, "memory_bytes"), total(cores, "memory_limit_bytes")];
  if (used === undefined || limit === undefined) return <>{NONE}</>;
  return (
    <span title={`Limit: ${bytes(limit)}`}>
      <Meter value={used} max={limit} text={bytes(used)} />
    </span>
  );
}

function CoreChips({ cores }: { cores: Core[] }) {
  return (
    <span class="core-chips">
      {cores.map(({ core, state }) => (
        <i key={core} class={toneOf(state)} role="img" title={`Core ${core}: ${state}`} />
      ))}
    </span>
  );
}

export function NodeTable({ state, metrics }: Props) {
  const rows = metrics.nodes.map((node) => ({
    ...node,
    member: state.health?.nodes?.find((member) => member.node === node.node),
    uptimeMs: node.cores.find(isLive)?.uptime_ms,
  }));
  return (
    <Table
      label="Nodes"
      rows={rows}
      columns={[
        {
          title: "Node",
          cell: ({ node }) => (
            <a href={address("metrics", { node })}>
              <strong>{node}</strong>
            </a>
          ),
        },
        { title: "State", cell: (row) => <StateBadge state={row.state} /> },
        { title: "Address", kind: "code", cell: ({ member }) => member?.address ?? NONE },
        { title: "Cores", cell: ({ cores }) => <CoreChips cores={cores} /> },
        { title: "Memory", cell: ({ cores }) => <Memory cores={cores} /> },
        { title: "Replicas", kind: "number", cell: ({ cores }) => count(total(cores, "replicas")) },
        { title: "Leaders", kind: "number", cell: ({ cores }) => count(total(cores, "leaders")) },
        { title: "Requests/s", kind: "number", cell: ({ node }) => requests(loadOf(state.samples.at(-1), node)) },
        {
          title: "Ping",
          kind: "number",
          cell: (row) => millis(row.state === "unreachable" ? null : row.member?.ping_ms),
        },
        { title: "Uptime", kind: "number", cell: ({ uptimeMs }) => uptime(uptimeMs && uptimeMs / 1000) },
      ]}
    />
  );
}

export function CoreTable({ state, metrics }: Props) {
  const rows = metrics.nodes.flatMap(({ node, cores }) =>
    cores.map((core) => {
      const before = findCore(state.previous, node, core.core);
      return { node, core, load: before && isLive(core) ? coreLoad(before, core) : undefined };
    }),
  );
  return (
    <div class="limited">
      <Table
        label="Cores"
        rows={rows}
        columns={[
          { title: "Core", cell: ({ node, core }) => `${node}/${core.core}` },
          {
            title: "State",
            cell: ({ core }) => (
              <>
                <StateBadge state={core.state} />
                {isLive(core) &&
                  core.troubles.map((text) => (
                    <small key={text} class="trouble">
                      {text}
                    </small>
                  ))}
              </>
            ),
          },
          { title: "Memory", cell: ({ core }) => <Memory cores={[core]} /> },
          { title: "Leaders", kind: "number", cell: ({ core }) => count(total([core], "leaders")) },
          { title: "Requests/s", kind: "number", cell: ({ load }) => requests(load) },
        ]}
      />
    </div>
  );
}
