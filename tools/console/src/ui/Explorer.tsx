import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { count } from "../lib/format";
import { groupBy } from "../lib/numbers";

export interface Entry {
  group: string;
  name: string;
  href: string;
  note?: string;
  isCurrent: boolean;
}

const SHOWN_MAX = 500;

/** A list of tables or namespaces beside a view, with a filter. */
export function Explorer({
  entries,
  footer,
  children,
}: {
  entries: Entry[];
  footer?: ComponentChildren;
  children: ComponentChildren;
}) {
  const [filter, setFilter] = useState("");
  const matches = entries.filter(({ group, name }) => `${group}.${name}`.toLowerCase().includes(filter.toLowerCase()));
  return (
    <nav class="explorer" aria-label="Tables">
      <div class="explorer-tools">
        {children}
        <input
          type="search"
          aria-label="Filter by name"
          placeholder="Filter by name"
          value={filter}
          onInput={(event) => setFilter(event.currentTarget.value)}
        />
      </div>
      <div class="explorer-list">
        {[...groupBy(matches.slice(0, SHOWN_MAX), (entry) => entry.group)].map(([group, members]) => (
          <div key={group} role="group" aria-label={group}>
            <div class="explorer-heading">{group}</div>
            {members.map(({ name, href, note, isCurrent }) => (
              <a key={href} href={href} title={name} aria-current={isCurrent ? "page" : undefined}>
                <span>{name}</span>
                <small>{note}</small>
              </a>
            ))}
          </div>
        ))}
        {matches.length > SHOWN_MAX && (
          <p class="muted">{count(matches.length - SHOWN_MAX)} more. Filter to find them.</p>
        )}
        {filter && matches.length === 0 && <p class="muted">No name matches.</p>}
      </div>
      {footer && <div class="explorer-tools">{footer}</div>}
    </nav>
  );
}
