import { POLL_MS, monitor } from "../../app/monitor";
import { address, navigate, useRoute } from "../../app/router";
import { useStore } from "../../lib/store";
import { Select } from "../../ui/Fields";
import { PageHeader } from "../../ui/Layout";
import { Empty, ErrorNotice, Loading } from "../../ui/States";
import { MetricChart } from "./MetricChart";
import { CHARTS } from "./charts";

export function MetricsView() {
  const { node } = useRoute().query;
  const { metrics, metricsError, healthError } = useStore(monitor);
  const nodes = metrics?.nodes.map((member) => member.node) ?? [];
  return (
    <div class="page">
      <PageHeader
        title="Metrics"
        note={`Sampled every ${POLL_MS / 1000} seconds while the console is open, for up to ten minutes.`}
        actions={
          <Select
            label="Node"
            value={node ?? ""}
            choices={[["", "All nodes"], ...nodes]}
            onChange={(name) => navigate(address("metrics", { node: name || undefined }))}
          />
        }
      />
      {metricsError && !healthError && <ErrorNotice error={metricsError} />}
      {!metrics ? (
        !metricsError && <Loading />
      ) : node && !nodes.includes(node) ? (
        <Empty title={`There is no node "${node}"`} />
      ) : (
        <div class="columns">
          {CHARTS.map((chart) => (
            <MetricChart key={chart.title} chart={chart} node={node} />
          ))}
        </div>
      )}
    </div>
  );
}
