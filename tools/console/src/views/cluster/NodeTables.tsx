import { type Core, type Gauge, type Metrics, type NodeMetrics, isLive } from "../../api/cluster";
import type { Monitor } from "../../app/monitor";
import { address } from "../../app/router";
import { NONE, bytes, compact, count, millis, uptime } from "../../lib/format";
import { greatest, sum } from "../../lib/numbers";
import { type Load, coreLoad, findCore, loadOf, quantile } from "../../lib/samples";
import { Badge, StateBadge, toneOf } from "../../ui/Badge";
import { Meter } from "../../ui/Meter";
import { Table } from "../../ui/Table";
import { BusyBar } from "./BusyBar";

interface Props {
  state: Monitor;
  metrics: Metrics;
}

function total(cores: Core[], gauge: Gauge): number | undefined {
  const live = cores.filter(isLive);
  return live.length > 0 ? sum(live, (core) => core[gauge]) : undefined;
}

const requests = (load: Load | undefined) => compact(load && load.statements + load.kv_requests);

function Memory({ used, limit }: { used?: number | null; limit?: number }) {
  if (used == null || limit === undefined) return <>{NONE}</>;
  return (
    <span title={`Limit: ${bytes(limit)}`}>
      <Meter value={used} max={limit} text={bytes(used)} />
    </span>
  );
}

function lag({ cores }: NodeMetrics) {
  const live = cores.filter(isLive).filter((core) => core.replication_lag !== undefined);
  return (
    <span title="Operations that the slowest replica is behind">
      {live.some((core) => core.replication_paused) && <Badge tone="warn">paused</Badge>}{" "}
      {live.length > 0 ? count(greatest(live, (core) => core.replication_lag ?? 0)) : NONE}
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
        { title: "Resident memory", cell: (row) => <Memory used={row.resident_bytes} limit={row.memory_bytes} /> },
        {
          title: "Free disk",
          kind: "number",
          cell: (row) => <span title={`Of ${bytes(row.disk_bytes)}`}>{bytes(row.disk_free_bytes)}</span>,
        },
        { title: "Lag", kind: "number", cell: lag },
        { title: "Replicas", kind: "number", cell: ({ cores }) => count(total(cores, "replicas")) },
        { title: "Leaders", kind: "number", cell: ({ cores }) => count(total(cores, "leaders")) },
        { title: "Requests/s", kind: "number", cell: ({ node }) => requests(loadOf(state.sample, node)) },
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
      const live = isLive(core) ? core : undefined;
      return { node, core, live, load: before && live && coreLoad(before, live) };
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
          { title: "Busy", cell: ({ load }) => (load?.busy ? <BusyBar shares={load.busy} /> : NONE) },
          { title: "Queued tasks", kind: "number", cell: ({ live }) => count(live?.queued_tasks) },
          { title: "Stalls", kind: "number", cell: ({ live }) => count(live?.stalls) },
          {
            title: "Log sync, p99",
            kind: "number",
            cell: ({ load }) => millis(load && quantile(load.syncLatency, metrics.latency_bounds_us, 0.99)),
          },
          {
            title: "Tracked memory",
            cell: ({ live }) => <Memory used={live?.memory_bytes} limit={live?.memory_limit_bytes} />,
          },
          { title: "Leaders", kind: "number", cell: ({ core }) => count(total([core], "leaders")) },
          { title: "Requests/s", kind: "number", cell: ({ load }) => requests(load) },
        ]}
      />
    </div>
  );
}
