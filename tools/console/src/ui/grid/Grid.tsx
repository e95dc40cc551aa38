import { useId, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import type { Rows } from "../../lib/cells";
import { BodyRow } from "./BodyRow";
import { HeaderRow } from "./HeaderRow";
import { copyCell, inspectCell } from "./cellCommands";
import { GUTTER_WIDTH, HEADER_HEIGHT, type Position, ROWS_MAX, ROW_HEIGHT, fittingWidths, moved } from "./geometry";
import { useVirtualizer } from "./virtualizer";

const ROW_AXIS = { estimateSize: () => ROW_HEIGHT, horizontal: false, paddingStart: HEADER_HEIGHT, overscan: 8 };
const COLUMN_AXIS = { horizontal: true, paddingStart: GUTTER_WIDTH, overscan: 2 };

/** A read-only table that renders only the cells in view. Give it a new `key` when its columns change. */
export function Grid({ label, data }: { label: string; data: Rows }) {
  const activeId = useId();
  const scroller = useRef<HTMLDivElement>(null);
  const widths = useMemo(() => fittingWidths(data), [data]);
  const [active, setActive] = useState<Position>({ row: 0, column: 0 });
  const count = Math.min(data.rows.length, ROWS_MAX);
  const down = useVirtualizer(scroller, { ...ROW_AXIS, count });
  const across = useVirtualizer(scroller, {
    ...COLUMN_AXIS,
    count: widths.length,
    estimateSize: (at) => widths[at] ?? 0,
  });
  useLayoutEffect(() => across.measure(), [across, widths]);
  const shown = across.getVirtualItems();

  const onKeyDown = (event: KeyboardEvent) => {
    const isCommand = event.ctrlKey || event.metaKey;
    const pageRows = Math.floor(((scroller.current?.clientHeight ?? 0) - HEADER_HEIGHT) / ROW_HEIGHT);
    const target = moved(active, event.key, isCommand, { row: count - 1, column: widths.length - 1 }, pageRows);
    if (target && !event.altKey) {
      setActive(target);
      const [top, left] = [down.getOffsetForIndex(target.row)?.[0], across.getOffsetForIndex(target.column)?.[0]];
      scroller.current?.scrollTo({ top, left });
    } else if (event.key === "Enter" && !isCommand) inspectCell(data, active);
    else if (event.key === "c" && isCommand && !getSelection()?.toString()) void copyCell(data, active);
    else return;
    event.preventDefault();
  };

  return (
    <div
      ref={scroller}
      class="grid"
      role="grid"
      tabIndex={0}
      aria-label={label}
      aria-readonly
      aria-rowcount={count + 1}
      aria-colcount={widths.length}
      aria-activedescendant={activeId}
      onKeyDown={onKeyDown}
    >
      <div class="grid-canvas" style={{ height: `${down.getTotalSize()}px`, width: `${across.getTotalSize()}px` }}>
        <HeaderRow columns={data.columns} shown={shown} onResize={across.resizeItem} />
        {down.getVirtualItems().map((item) => (
          <BodyRow
            key={item.index}
            data={data}
            item={item}
            shown={shown}
            active={active}
            activeId={activeId}
            onActivate={setActive}
          />
        ))}
      </div>
    </div>
  );
}
