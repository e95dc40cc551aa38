import { useMemo } from "preact/hooks";
import { type History, loadHistory } from "../../api/history";
import { bytes } from "../../lib/format";
import { type Resource, useResource } from "../../lib/resource";
import { Chart } from "../../ui/Chart";
import { Card } from "../../ui/Layout";
import type { ChartDefinition } from "./charts";
import { timelineOf } from "./timeline";

export const RECENT_MINUTES = 10;

/** A longer range has longer steps and a larger response, so it is loaded less often. */
export function useHistory(minutes: number): Resource<History> {
  return useResource([minutes], (signal) => loadHistory(minutes, signal), minutes > RECENT_MINUTES ? 30_000 : 5000);
}

/** Shows one node, or all if none is given. */
export function MetricChart({ chart, history, node }: { chart: ChartDefinition; history: History; node?: string }) {
  const data = useMemo(() => {
    const timeline = timelineOf(history, node);
    return { seconds: timeline.seconds, series: chart.lines(timeline) };
  }, [chart, history, node]);
  return (
    <Card title={chart.title} note={chart.unit}>
      <Chart {...data} format={chart.format} binary={chart.format === bytes} />
    </Card>
  );
}
