// The choice among the concurrent versions of a record or row.
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import type { Version } from "../../api/replication";
import { dateTime } from "../../lib/format";
import { stampMillis } from "../../lib/modes";
import { Badge } from "../../ui/Badge";
import { formText } from "../../ui/Fields";

export const RESOLVE_NOTE =
  "These versions were written concurrently. Your choice replaces all of them; a version written since this list was loaded stays.";

export function SiblingsBadge({ siblings }: { siblings: number }) {
  return siblings > 1 ? <Badge tone="warn">{siblings} siblings</Badge> : null;
}

interface Props<T> {
  versions: Version<T>[];
  show: (value: T) => ComponentChildren;
  /** The controls for a merged value. */
  children: ComponentChildren;
}

export function SiblingChoice<T>({ versions, show, children }: Props<T>) {
  const [choice, setChoice] = useState("0");
  const radio = (value: string) => (
    <input type="radio" name="version" value={value} checked={choice === value} onChange={() => setChoice(value)} />
  );
  return (
    <div class="choices" role="radiogroup" aria-label="Versions">
      {versions.map(({ value, timestamp, vector }, at) => {
        // A version's own entry in its vector is its timestamp.
        const [origin] = Object.entries(vector).find(([, seen]) => seen === timestamp) ?? [];
        return (
          <div key={at} class="choice">
            <label>
              {radio(String(at))}
              <strong>Keep version {at + 1}</strong>
              <small>
                {origin && `${origin}, `}
                {dateTime(stampMillis(timestamp))}
              </small>
            </label>
            {show(value)}
          </div>
        );
      })}
      <div class="choice">
        <label>
          {radio("merged")}
          <strong>Write a merged value</strong>
        </label>
        <div class="choice-fields" hidden={choice !== "merged"}>
          {children}
        </div>
      </div>
    </div>
  );
}

/** The version to keep; undefined if a merged value is to be written. */
export function chosenVersion<T>(form: FormData, versions: Version<T>[]): Version<T> | undefined {
  return versions[Number(formText(form, "version"))];
}
