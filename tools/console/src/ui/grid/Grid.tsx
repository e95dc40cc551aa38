import { useId, useRef, useState } from "preact/hooks";
import { type Rows, cellText, isNumericType } from "../../lib/cells";
import { indentIfJson } from "../../lib/json";
import { showDialog } from "../Dialog";
import { Value } from "../Table";
import { toast } from "../Toasts";
import { HeaderCell } from "./HeaderCell";
import { GUTTER_WIDTH, HEADER_HEIGHT, type Position, ROWS_MAX, ROW_HEIGHT, initialWidths, moved } from "./geometry";
import { useVirtualizer } from "./virtualizer";

/** A read-only table that renders only the cells in view. Give it a new `key` when its columns change. */
export function Grid({ label, data }: { label: string; data: Rows }) {
  const { columns, rows } = data;
  const id = useId();
  const scroller = useRef<HTMLDivElement>(null);
  const [widths] = useState(() => initialWidths(data));
  const [active, setActive] = useState<Position>({ row: 0, column: 0 });
  const count = Math.min(rows.length, ROWS_MAX);
  const down = useVirtualizer(scroller, {
    count,
    estimateSize: () => ROW_HEIGHT,
    horizontal: false,
    paddingStart: HEADER_HEIGHT,
    overscan: 8,
  });
  const across = useVirtualizer(scroller, {
    count: columns.length,
    estimateSize: (at) => widths[at] ?? 0,
    horizontal: true,
    paddingStart: GUTTER_WIDTH,
    overscan: 2,
  });
  const shownColumns = across.getVirtualItems();

  const textAt = ({ row, column }: Position) => cellText(rows[row]?.[column], columns[column]?.type);
  const inspect = (position: Position) =>
    showValue(`${columns[position.column]?.name ?? ""}, row ${position.row + 1}`, textAt(position));

  const onKeyDown = (event: KeyboardEvent) => {
    const isCommand = event.ctrlKey || event.metaKey;
    const pageRows = Math.floor(((scroller.current?.clientHeight ?? 0) - HEADER_HEIGHT) / ROW_HEIGHT);
    const target = moved(active, event.key, isCommand, { row: count - 1, column: columns.length - 1 }, pageRows);
    if (target) {
      setActive(target);
      // Each axis keeps correcting its own offset for some frames, so only the ones that changed are asked to scroll.
      if (target.row !== active.row) down.scrollToIndex(target.row);
      if (target.column !== active.column) across.scrollToIndex(target.column);
    } else if (event.key === "Enter") inspect(active);
    else if (event.key === "c" && isCommand) void copy(textAt(active) ?? "");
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
      aria-colcount={columns.length}
      aria-activedescendant={`${id}-active`}
      onKeyDown={onKeyDown}
    >
      <div class="grid-canvas" style={{ height: `${down.getTotalSize()}px`, width: `${across.getTotalSize()}px` }}>
        <div class="grid-header" role="row" aria-rowindex={1}>
          <div class="grid-gutter" aria-hidden="true" />
          {shownColumns.map(({ index, start, size }) => {
            const column = columns[index];
            return (
              column && (
                <HeaderCell
                  key={index}
                  column={column}
                  index={index}
                  left={start}
                  width={size}
                  onResize={(width) => across.resizeItem(index, width)}
                />
              )
            );
          })}
        </div>
        {down.getVirtualItems().map(({ index: row, start: top }) => (
          <div key={row} class="grid-row" role="row" aria-rowindex={row + 2} style={{ top: `${top}px` }}>
            <div class="grid-gutter" aria-hidden="true">
              {row + 1}
            </div>
            {shownColumns.map(({ index: column, start, size }) => {
              const isActive = row === active.row && column === active.column;
              return (
                <div
                  key={column}
                  id={isActive ? `${id}-active` : undefined}
                  role="gridcell"
                  aria-colindex={column + 1}
                  aria-selected={isActive}
                  class={`grid-cell ${isNumericType(columns[column]?.type ?? "") ? "number" : ""}`}
                  style={{ left: `${start}px`, width: `${size}px` }}
                  onClick={() => setActive({ row, column })}
                  onDblClick={() => inspect({ row, column })}
                >
                  <Value text={textAt({ row, column })} />
                </div>
              );
            })}
          </div>
        ))}
      </div>
    </div>
  );
}

function showValue(title: string, text: string | null): void {
  showDialog(
    title,
    <pre class="code-block" tabIndex={0}>
      {text === null ? <Value text={null} /> : indentIfJson(text)}
    </pre>,
  );
}

async function copy(text: string): Promise<void> {
  try {
    await navigator.clipboard.writeText(text);
    toast("Copied");
  } catch {
    toast("The browser refused to copy. Press Enter to see the value and select it.", "bad");
  }
}
