// Polls the cluster's health and metrics while the views are shown.
import { type Health, type Metrics, loadHealth, loadMetrics } from "../api/cluster";
import { asError } from "../api/http";
import { session } from "../api/session";
import { type Sample, sampleBetween } from "../lib/samples";
import { Store } from "../lib/store";

export const POLL_MS = 2000;
const TIMEOUT_MS = 10_000;

export interface Monitor {
  health?: Health;
  /** Why the serving node did not answer the last poll. */
  healthError?: Error;
  metrics?: Metrics;
  previous?: Metrics;
  metricsError?: Error;
  /** The load between the last two polls. */
  sample?: Sample;
}

export const monitor = new Store<Monitor>({});

function withMetrics(state: Monitor, metrics: Metrics): Monitor {
  const previous = state.metrics;
  return { ...state, metrics, previous, sample: previous && sampleBetween(previous, metrics), metricsError: undefined };
}

async function poll(): Promise<void> {
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  // `/health` also answers while the node starts, when `/cluster/metrics` does not.
  const [health, metrics] = await Promise.allSettled([loadHealth(signal), loadMetrics(signal)]);
  const state: Monitor =
    health.status === "fulfilled"
      ? { ...monitor.value, health: health.value, healthError: undefined }
      : { ...monitor.value, healthError: asError(health.reason) };
  monitor.set(
    metrics.status === "fulfilled"
      ? withMetrics(state, metrics.value)
      : { ...state, metricsError: asError(metrics.reason) },
  );
}

let isPolling = false;

function keepPolling(): void {
  isPolling = session.value.state === "open" || session.value.state === "signedIn";
  if (isPolling) void poll().finally(() => setTimeout(keepPolling, POLL_MS));
  // The errors of an ended session must not greet the next one.
  else monitor.set({});
}

export function startMonitor(): void {
  session.subscribe(() => {
    if (!isPolling) keepPolling();
  });
}
