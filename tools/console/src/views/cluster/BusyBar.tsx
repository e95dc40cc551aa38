import { TASK_CLASSES } from "../../api/cluster";
import { percent } from "../../lib/format";
import { sum } from "../../lib/numbers";

/** As in the chart of busy time by task class. */
const colour = (at: number) => `var(--series-${at})`;

/** A core's busy time, with a share for each of `TASK_CLASSES`. */
export function BusyBar({ shares }: { shares: number[] }) {
  const total = sum(shares, (share) => share);
  return (
    <span class="meter" title={TASK_CLASSES.map((name, at) => `${name}: ${percent(shares[at])}`).join("\n")}>
      <span class="meter-track stacked">
        {shares.map((share, at) => (
          <span key={at} style={{ width: `${share * 100}%`, background: colour(at) }} />
        ))}
      </span>
      <span class="meter-text">{Math.round(Math.min(total, 1) * 100)}%</span>
    </span>
  );
}

export function BusyLegend() {
  return (
    <div class="legend">
      {TASK_CLASSES.map((name, at) => (
        <span key={name}>
          <i class="dot" style={{ background: colour(at) }} />
          {name}
        </span>
      ))}
    </div>
  );
}
