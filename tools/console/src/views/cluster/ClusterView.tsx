import { type Health, type Metrics, isLive, isUnavailable } from "../../api/cluster";
import { type Monitor, monitor } from "../../app/monitor";
import { NONE, bytes, compact, count, millis, plural } from "../../lib/format";
import { sum } from "../../lib/numbers";
import { loadOf, quantile } from "../../lib/samples";
import { useStore } from "../../lib/store";
import { Button } from "../../ui/Button";
import { Card, PageHeader, Stat } from "../../ui/Layout";
import { Advice, ErrorNotice, Loaded, Loading, Notice } from "../../ui/States";
import { confirm } from "../../ui/confirm";
import { compactAction, rebalanceAction, resetMetricsAction } from "../actions";
import { BusyLegend } from "./BusyBar";
import { Jobs } from "./Jobs";
import { MetricChart, RECENT_MINUTES, useHistory } from "./MetricChart";
import { CoreTable, NodeTable } from "./NodeTables";
import { LATENCY, THROUGHPUT } from "./charts";

export function ClusterView() {
  const state = useStore(monitor);
  const { health, metrics, metricsError, healthError } = state;
  const actions = (
    <>
      <Button onClick={() => confirm(rebalanceAction())}>Rebalance</Button>
      <Button onClick={() => confirm(compactAction())}>Compact</Button>
      <Button onClick={() => confirm(resetMetricsAction())}>Reset load counts</Button>
    </>
  );
  return (
    <div class="page">
      <PageHeader title="Overview" note={health && `As seen from ${health.node_id}.`} actions={actions} />
      {metricsError && !healthError && <ErrorNotice error={metricsError} />}
      {health && <Troubles health={health} />}
      {!metrics && !metricsError && <Loading />}
      {metrics && (
        <>
          <Summary state={state} metrics={metrics} />
          <RecentLoad />
          <Card title="Nodes" flush>
            <NodeTable state={state} metrics={metrics} />
          </Card>
          <Card title="Cores" actions={<BusyLegend />} flush>
            <CoreTable state={state} metrics={metrics} />
          </Card>
          <Jobs />
        </>
      )}
    </div>
  );
}

function RecentLoad() {
  return (
    <Loaded resource={useHistory(RECENT_MINUTES)}>
      {(history) => (
        <div class="columns">
          <MetricChart chart={THROUGHPUT} history={history} />
          <MetricChart chart={LATENCY} history={history} />
        </div>
      )}
    </Loaded>
  );
}

function Troubles({ health }: { health: Health }) {
  const { troubles, ailing_replicas: unhealthy = [], availability } = health;
  const { under_replicated_partitions: weakened = 0, under_replicated_tables: tables = [] } = availability ?? {};
  if (troubles.length + unhealthy.length + weakened === 0) return null;
  return (
    <Notice tone={isUnavailable(health) ? "bad" : "warn"}>
      {troubles.map(({ core, problem, remedy }, at) => (
        <p key={at}>
          <strong>
            {core !== null && `Core ${core}: `}
            {problem}.
          </strong>{" "}
          <Advice text={remedy ?? ""} />
        </p>
      ))}
      {weakened > 0 && (
        <p>
          <strong>{plural(weakened, "tablet")} under-replicated.</strong>{" "}
          {tables.length > 0 && `Tables: ${tables.join(", ")}.`}
        </p>
      )}
      {unhealthy.map(({ node, state, partitions }) => (
        <p key={node + state}>
          <strong>
            {plural(partitions.length, "replica")} on {node}:
          </strong>{" "}
          {state}.
        </p>
      ))}
    </Notice>
  );
}

function tolerance({ tolerated_node_failures: tolerated, availability }: Health): string {
  if (tolerated === undefined) return "Single node";
  if (tolerated > 0) return `Tolerates ${plural(tolerated, "node failure")}`;
  const tables = availability?.tables_without_spare ?? [];
  return `Tolerates no node failure${tables.length > 0 ? `: ${tables.join(", ")}` : ""}`;
}

function Summary({ state, metrics }: { state: Monitor; metrics: Metrics }) {
  const load = loadOf(state.sample);
  const cores = metrics.nodes.flatMap((node) => node.cores).filter(isLive);
  const live = metrics.nodes.filter((node) => node.state !== "unreachable").length;
  const availability = state.health?.availability;
  const latency = (fraction: number) =>
    millis(load && quantile(load.statementLatency, metrics.latency_bounds_us, fraction));
  return (
    <div class="stats">
      <Stat
        label="Live nodes"
        value={
          <span class={live < metrics.nodes.length ? "text-bad" : ""}>
            {live} of {metrics.nodes.length}
          </span>
        }
        note={state.health && tolerance(state.health)}
      />
      {availability && (
        <Stat
          label="Unavailable tablets"
          value={
            <span class={availability.unavailable_partitions > 0 ? "text-bad" : ""}>
              {count(availability.unavailable_partitions)} of {count(availability.partitions)}
            </span>
          }
          note={`${count(availability.under_replicated_partitions)} under-replicated`}
        />
      )}
      <Stat
        label="SQL statements"
        value={load ? `${compact(load.statements)}/s` : NONE}
        note={`${compact(load?.statement_errors)} errors/s`}
      />
      <Stat label="SQL latency, p99" value={latency(0.99)} note={`Median ${latency(0.5)}`} />
      <Stat
        label="Key-value requests"
        value={load ? `${compact(load.kv_requests)}/s` : NONE}
        note={`${compact(load?.kv_errors)} errors/s`}
      />
      <Stat
        label="Live replicas"
        value={count(sum(cores, (core) => core.replicas))}
        note={`${bytes(sum(cores, (core) => core.sstable_bytes))} in SSTables`}
      />
    </div>
  );
}
