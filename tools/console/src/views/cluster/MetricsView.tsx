import { Fragment } from "preact";
import type { History } from "../../api/history";
import { addressWith, navigate, useRoute } from "../../app/router";
import { uptime } from "../../lib/format";
import { Select } from "../../ui/Fields";
import { PageHeader } from "../../ui/Layout";
import { Empty, Loaded, Notice } from "../../ui/States";
import { MetricChart, useHistory } from "./MetricChart";
import { SECTIONS } from "./charts";

const RANGES = [
  ["10", "10 minutes"],
  ["60", "1 hour"],
  ["360", "6 hours"],
  ["1440", "24 hours"],
] as const;

export function MetricsView() {
  const { query } = useRoute();
  const node = query.node === "" ? undefined : query.node;
  const [minutes] = RANGES.find(([value]) => value === query.minutes) ?? RANGES[0];
  const history = useHistory(Number(minutes));
  const { nodes: sampled = [], missing_nodes: missing = [], step_ms: step } = history.data ?? {};
  const nodes = [...sampled.map((member) => member.node), ...missing];
  const actions = (
    <>
      <Select
        label="Node"
        value={node ?? ""}
        choices={[["", "All nodes"], ...nodes]}
        onChange={(name) => navigate(addressWith({ node: name || undefined }))}
      />
      <Select
        label="Range"
        value={minutes}
        choices={RANGES}
        onChange={(value) => navigate(addressWith({ minutes: value }))}
      />
    </>
  );
  const steps = step ? ` A point covers ${uptime(step / 1000)}.` : "";
  return (
    <div class="page">
      <PageHeader title="Metrics" note={`Each node keeps the last day, until it restarts.${steps}`} actions={actions} />
      <Loaded resource={history}>
        {(data) =>
          node && !nodes.includes(node) ? (
            <Empty title={`There is no node "${node}"`} />
          ) : (
            <Sections history={data} node={node} />
          )
        }
      </Loaded>
    </div>
  );
}

function Sections({ history, node }: { history: History; node?: string }) {
  const missing = history.missing_nodes.filter((name) => node === undefined || name === node);
  return (
    <>
      {missing.length > 0 && <Notice tone="warn">No history from {missing.join(", ")}.</Notice>}
      {Object.entries(SECTIONS).map(([title, charts]) => (
        <Fragment key={title}>
          <h2 class="muted">{title}</h2>
          <div class="columns">
            {charts.map((chart) => (
              <MetricChart key={chart.title} chart={chart} history={history} node={node} />
            ))}
          </div>
        </Fragment>
      ))}
    </>
  );
}
