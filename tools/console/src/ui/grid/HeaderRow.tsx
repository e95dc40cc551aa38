import type { VirtualItem } from "@tanstack/virtual-core";
import { type Column, isNumericType } from "../../lib/cells";
import { clamp } from "../../lib/numbers";

interface Props {
  columns: Column[];
  /** The columns in view. */
  shown: VirtualItem[];
  onResize: (column: number, width: number) => void;
}

export function HeaderRow({ columns, shown, onResize }: Props) {
  return (
    <div class="grid-header" role="row" aria-rowindex={1}>
      <div class="grid-gutter" aria-hidden="true" />
      {shown.map(({ index, start, size }) => {
        const { name = "", type = "" } = columns[index] ?? {};
        return (
          <div
            key={index}
            role="columnheader"
            aria-colindex={index + 1}
            class={`grid-cell ${isNumericType(type) ? "number" : ""}`}
            style={{ left: `${start}px`, width: `${size}px` }}
            title={name}
          >
            <strong>{name}</strong>
            <small>{type}</small>
            <ResizeHandle onResize={(width) => onResize(index, width)} />
          </div>
        );
      })}
    </div>
  );
}

function ResizeHandle({ onResize }: { onResize: (width: number) => void }) {
  return (
    <span
      class="grid-resize"
      onPointerDown={(event) => event.currentTarget.setPointerCapture(event.pointerId)}
      onPointerMove={({ currentTarget: handle, pointerId, clientX }) => {
        const start = handle.parentElement?.getBoundingClientRect().left;
        if (start !== undefined && handle.hasPointerCapture(pointerId)) onResize(clamp(clientX - start, 48, 2000));
      }}
    />
  );
}
