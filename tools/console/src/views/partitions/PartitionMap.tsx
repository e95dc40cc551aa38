import type { Partition } from "../../api/partitions";
import { count, plural } from "../../lib/format";
import { clamp, greatest, sum } from "../../lib/numbers";
import { toneOf } from "../../ui/Badge";
import { Button } from "../../ui/Button";
import { type TableLayout, heat } from "./layout";

const PAGE = 128;
const LABELS_MAX = 32;
const STEPS: Partial<Record<string, number>> = {
  ArrowLeft: -1,
  ArrowRight: 1,
  PageUp: -PAGE,
  PageDown: PAGE,
  Home: -Infinity,
  End: Infinity,
};

interface Props {
  layout: TableLayout;
  selected: number;
  onSelect: (pid: number) => void;
}

/** One column for each partition: its load as a bar, and below it a cell for each node. */
export function PartitionMap({ layout, selected, onSelect }: Props) {
  const { partitions, nodes } = layout;
  const first = selected - (selected % PAGE);
  const page = partitions.slice(first, first + PAGE);
  const mean = sum(partitions, ({ ops }) => ops) / partitions.length;
  const most = greatest(partitions, ({ ops }) => ops) || 1;
  const scale = { mean, most, labelEvery: page.length <= LABELS_MAX ? 1 : 8 };
  const moveTo = (pid: number) => onSelect(clamp(pid, 0, partitions.length - 1));

  const onKeyDown = (event: KeyboardEvent) => {
    const step = STEPS[event.key];
    if (step === undefined || event.altKey) return;
    event.preventDefault();
    moveTo(selected + step);
  };

  return (
    <>
      <div class="map">
        <div class="map-labels" aria-hidden="true">
          <span class="map-load">Load</span>
          {nodes.map((node) => (
            <span key={node}>{node}</span>
          ))}
        </div>
        <div
          class={`map-columns ${scale.labelEvery > 1 ? "dense" : ""}`}
          role="listbox"
          tabIndex={0}
          aria-label="Partitions"
          aria-orientation="horizontal"
          aria-activedescendant={`partition-${selected}`}
          onKeyDown={onKeyDown}
        >
          {page.map((partition) => (
            <Column
              key={partition.pid}
              partition={partition}
              scale={scale}
              layout={layout}
              selected={selected}
              onSelect={onSelect}
            />
          ))}
        </div>
      </div>
      <div class="map-footer">
        <Legend hasLeaders={layout.hasLeaders} />
        {partitions.length > PAGE && <Pages first={first} total={partitions.length} onSelect={moveTo} />}
      </div>
    </>
  );
}

interface ColumnProps extends Props {
  partition: Partition;
  scale: { mean: number; most: number; labelEvery: number };
}

function Column({ partition, scale, layout, selected, onSelect }: ColumnProps) {
  const { pid, ops, owner } = partition;
  return (
    <div
      id={`partition-${pid}`}
      class={`map-column heat-${heat(ops, scale.mean)}`}
      role="option"
      aria-selected={pid === selected}
      aria-label={`Partition ${pid}`}
      title={`Partition ${pid}: ${plural(ops, "operation")}${layout.hasLeaders ? `, led by ${owner ?? "no node"}` : ""}`}
      onClick={() => onSelect(pid)}
    >
      <span class="map-load">
        <i style={{ height: `${(ops / scale.most) * 100}%` }} />
      </span>
      {layout.nodes.map((node) => (
        <i key={node} class={`map-cell ${cellKind(partition, node, layout)}`} />
      ))}
      <small>{pid % scale.labelEvery === 0 && pid}</small>
    </div>
  );
}

function Pages({ first, total, onSelect }: { first: number; total: number; onSelect: Props["onSelect"] }) {
  return (
    <div class="toolbar">
      <span class="muted">
        {count(first)} to {count(Math.min(first + PAGE, total) - 1)}
      </span>
      <Button icon="left" title="Previous partitions" disabled={first === 0} onClick={() => onSelect(first - PAGE)} />
      <Button
        icon="right"
        title="Next partitions"
        disabled={first + PAGE >= total}
        onClick={() => onSelect(first + PAGE)}
      />
    </div>
  );
}

function cellKind(partition: Partition, node: string, { byTablet, hasLeaders }: TableLayout): string {
  if (!partition.replicas.includes(node)) return "absent";
  const state = byTablet.get(partition.tablet)?.find((replica) => replica.node === node)?.state ?? "ok";
  if (state === "unavailable") return state;
  const tone = toneOf(state);
  if (tone !== "good") return tone === "bad" ? "down" : "behind";
  if (!hasLeaders) return "peer";
  return partition.owner === node ? "leader" : "follower";
}

function Legend({ hasLeaders }: { hasLeaders: boolean }) {
  const kinds = {
    ...(hasLeaders ? { leader: "Leader", follower: "Follower" } : { peer: "Replica" }),
    behind: "Behind",
    down: "Unreachable or damaged",
    unavailable: "Without a quorum",
    absent: "No replica",
  };
  return (
    <div class="legend">
      {Object.entries(kinds).map(([kind, text]) => (
        <span key={kind} class="heat-2">
          <i class={`map-cell ${kind}`} />
          {text}
        </span>
      ))}
      <span class="heat-scale">
        Idle
        {[0, 1, 2, 3, 4, 5].map((step) => (
          <i key={step} class={`map-cell heat-${step}`} />
        ))}
        Over 3× the mean
      </span>
    </div>
  );
}
