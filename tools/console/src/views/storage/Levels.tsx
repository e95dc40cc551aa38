import type { Listing } from "../../api/storage";
import { bytes, plural } from "../../lib/format";
import { greatest, groupBy, sum } from "../../lib/numbers";

/** With more files, their segments would be too thin to see. */
const SEGMENTS_MAX = 100;

/** The size of each level over all LSM trees of a node, with a segment for each file. */
export function Levels({ entries }: { entries: Listing["entries"] }) {
  const byLevel = groupBy(entries, (entry) => Number(entry.level));
  const depth =
    Math.max(
      greatest([...byLevel.keys()], (level) => level),
      6,
    ) + 1;
  const levels = Array.from({ length: depth }, (_, level) => {
    const sizes = byLevel.get(level)?.map((entry) => Number(entry.bytes)) ?? [];
    return { level, sizes, total: sum(sizes, (size) => size) };
  });
  const largest = greatest(levels, ({ total }) => total) || 1;
  return (
    <ul class="levels" aria-label="Levels">
      {levels.map(({ level, sizes, total }) => (
        <li key={level}>
          <strong>L{level}</strong>
          <span class="level-track">
            <span style={{ width: `${(total / largest) * 100}%` }}>
              {(sizes.length > SEGMENTS_MAX ? [total] : sizes).map((size, at) => (
                <i key={at} style={{ flexGrow: String(size) }} title={bytes(size)} />
              ))}
            </span>
          </span>
          <span class="muted">{sizes.length > 0 ? `${plural(sizes.length, "file")}, ${bytes(total)}` : "empty"}</span>
        </li>
      ))}
    </ul>
  );
}
