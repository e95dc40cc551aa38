import { type Health, type Metrics, isLive } from "../../api/cluster";
import { type Monitor, monitor } from "../../app/monitor";
import { NONE, bytes, compact, count, millis, plural } from "../../lib/format";
import { sum } from "../../lib/numbers";
import { loadOf, quantile } from "../../lib/samples";
import { useStore } from "../../lib/store";
import { Button } from "../../ui/Button";
import { Card, PageHeader, Stat } from "../../ui/Layout";
import { Advice, ErrorNotice, Loading, Notice } from "../../ui/States";
import { confirm } from "../../ui/confirm";
import { compactAction, rebalanceAction, resetMetricsAction } from "../actions";
import { Jobs } from "./Jobs";
import { MetricChart } from "./MetricChart";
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
          <div class="columns">
            <MetricChart chart={THROUGHPUT} />
            <MetricChart chart={LATENCY} />
          </div>
          <Card title="Nodes" flush>
            <NodeTable state={state} metrics={metrics} />
          </Card>
          <div class="columns">
            <Card title="Cores" flush>
              <CoreTable state={state} metrics={metrics} />
            </Card>
            <Jobs />
          </div>
        </>
      )}
    </div>
  );
}

function Troubles({ health }: { health: Health }) {
  const { troubles, ailing_replicas: unhealthy = [] } = health;
  if (troubles.length + unhealthy.length === 0) return null;
  return (
    <Notice tone="warn">
      {troubles.map(({ core, problem, remedy }, at) => (
        <p key={at}>
          <strong>
            {core !== null && `Core ${core}: `}
            {problem}.
          </strong>{" "}
          <Advice text={remedy ?? ""} />
        </p>
      ))}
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

function Summary({ state, metrics }: { state: Monitor; metrics: Metrics }) {
  const load = loadOf(state.samples.at(-1));
  const cores = metrics.nodes.flatMap((node) => node.cores).filter(isLive);
  const live = metrics.nodes.filter((node) => node.state !== "unreachable").length;
  const tolerated = state.health?.tolerated_node_failures;
  const tolerance =
    tolerated === undefined
      ? "Single node"
      : tolerated === 0
        ? "Tolerates no node failure"
        : `Tolerates ${plural(tolerated, "node failure")}`;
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
        note={tolerance}
      />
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
