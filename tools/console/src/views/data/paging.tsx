import { useState } from "preact/hooks";
import { count } from "../../lib/format";
import { Button } from "../../ui/Button";

export const PAGE_ROWS = 50;

export interface Paging<C> {
  /** Where the current page starts; undefined on the first. */
  cursor?: C;
  /** The rows on earlier pages. A page of long values may be short. */
  before: number;
  forward: (cursor: C, shown: number) => void;
  back: () => void;
}

/** Keeps the cursor of each page visited, to go back. It starts over when `filter` changes. */
export function usePaging<C>(filter: unknown): Paging<C> {
  const key = JSON.stringify(filter);
  const [state, setState] = useState<{ key?: string; cursors: { cursor: C; before: number }[] }>({ cursors: [] });
  const cursors = state.key === key ? state.cursors : [];
  const before = cursors.at(-1)?.before ?? 0;
  return {
    cursor: cursors.at(-1)?.cursor,
    before,
    forward: (cursor, shown) => setState({ key, cursors: [...cursors, { cursor, before: before + shown }] }),
    back: () => setState({ key, cursors: cursors.slice(0, -1) }),
  };
}

interface Props<C> {
  paging: Paging<C>;
  shown?: number;
  next?: C | null;
  onRefresh: () => void;
}

export function Pager<C>({ paging, shown, next, onRefresh }: Props<C>) {
  const { before } = paging;
  return (
    <footer class="pager">
      <span class="muted" role="status">
        {shown ? `${count(before + 1)} to ${count(before + shown)}` : ""}
      </span>
      <Button icon="refresh" onClick={onRefresh}>
        Refresh
      </Button>
      <Button icon="left" title="Previous page" disabled={paging.cursor === undefined} onClick={paging.back} />
      <Button
        icon="right"
        title="Next page"
        disabled={next == null}
        onClick={() => next != null && paging.forward(next, shown ?? 0)}
      />
    </footer>
  );
}
