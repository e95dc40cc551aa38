import type { ComponentChildren } from "preact";

export type Tone = "good" | "warn" | "bad" | "accent" | "neutral";

export function Badge({ tone = "neutral", children }: { tone?: Tone; children: ComponentChildren }) {
  return <span class={`badge ${tone}`}>{children}</span>;
}

/** The colour of a node's, core's or replica's state. */
export function toneOf(state: string): Tone {
  if (["up", "ok", "running"].includes(state)) return "good";
  return ["unreachable", "unavailable", "not reached", "needs_sync"].includes(state) ? "bad" : "warn";
}

export function StateBadge({ state }: { state: string }) {
  return (
    <Badge tone={toneOf(state)}>
      <i class={`dot ${toneOf(state)}`} />
      {state}
    </Badge>
  );
}
