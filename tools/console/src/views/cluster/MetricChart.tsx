import { monitor } from "../../app/monitor";
import { bytes } from "../../lib/format";
import { loadOf } from "../../lib/samples";
import { useStore } from "../../lib/store";
import { Chart } from "../../ui/Chart";
import { Card } from "../../ui/Layout";
import type { ChartDefinition } from "./charts";

/** Shows one node, or all if none is given. */
export function MetricChart({ chart, node }: { chart: ChartDefinition; node?: string }) {
  const { samples, metrics } = useStore(monitor);
  const { lines } = chart;
  const nodes = node ? [node] : (metrics?.nodes.map((member) => member.node) ?? []);
  const sources =
    typeof lines === "function"
      ? nodes.map((name) => ({ label: name, of: name, measure: lines }))
      : Object.entries(lines).map(([label, measure]) => ({ label, of: node, measure }));
  const series = sources.map(({ label, of, measure }) => ({
    label,
    values: samples.map((sample) => {
      const load = loadOf(sample, of);
      return load ? measure(load, metrics?.latency_bounds_us ?? []) : null;
    }),
  }));
  return (
    <Card title={chart.title} note={chart.unit}>
      <Chart
        seconds={samples.map((sample) => sample.seconds)}
        series={series}
        format={chart.format}
        binary={chart.format === bytes}
      />
    </Card>
  );
}
