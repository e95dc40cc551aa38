import type { VirtualItem } from "@tanstack/virtual-core";
import { type Rows, isNumericType } from "../../lib/cells";
import { Value } from "../Table";
import { inspectCell, textAt } from "./cellCommands";
import type { Position } from "./geometry";

interface Props {
  data: Rows;
  item: VirtualItem;
  /** The columns in view. */
  shown: VirtualItem[];
  active: Position;
  activeId: string;
  onActivate: (position: Position) => void;
}

export function BodyRow({ data, item: { index: row, start: top }, shown, active, activeId, onActivate }: Props) {
  return (
    <div class="grid-row" role="row" aria-rowindex={row + 2} style={{ top: `${top}px` }}>
      <div class="grid-gutter" aria-hidden="true">
        {row + 1}
      </div>
      {shown.map(({ index: column, start, size }) => {
        const isActive = row === active.row && column === active.column;
        return (
          <div
            key={column}
            id={isActive ? activeId : undefined}
            role="gridcell"
            aria-colindex={column + 1}
            aria-selected={isActive}
            class={`grid-cell ${isNumericType(data.columns[column]?.type ?? "") ? "number" : ""}`}
            style={{ left: `${start}px`, width: `${size}px` }}
            onClick={() => onActivate({ row, column })}
            onDblClick={() => inspectCell(data, { row, column })}
          >
            <Value text={textAt(data, { row, column })} />
          </div>
        );
      })}
    </div>
  );
}
