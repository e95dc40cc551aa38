import { clamp } from "../lib/numbers";

/** A bar for `value` out of `max`, with its figure beside it. */
export function Meter({ value, max, text }: { value: number; max: number; text: string }) {
  return (
    <span class="meter">
      <span class="meter-track">
        <span style={{ width: `${max > 0 ? clamp((value / max) * 100, 0, 100) : 0}%` }} />
      </span>
      <span class="meter-text">{text}</span>
    </span>
  );
}
