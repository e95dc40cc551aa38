import { type Column, isNumericType } from "../../lib/cells";
import { clamp } from "../../lib/numbers";

interface Props {
  column: Column;
  index: number;
  left: number;
  width: number;
  onResize: (width: number) => void;
}

export function HeaderCell({ column, index, left, width, onResize }: Props) {
  return (
    <div
      role="columnheader"
      aria-colindex={index + 1}
      class={`grid-cell ${isNumericType(column.type) ? "number" : ""}`}
      style={{ left: `${left}px`, width: `${width}px` }}
      title={column.name}
    >
      <strong>{column.name}</strong>
      <small>{column.type}</small>
      <span
        class="grid-resize"
        onPointerDown={(event) => event.currentTarget.setPointerCapture(event.pointerId)}
        onPointerMove={({ currentTarget: handle, pointerId, clientX }) => {
          const start = handle.parentElement?.getBoundingClientRect().left;
          if (start !== undefined && handle.hasPointerCapture(pointerId)) onResize(clamp(clientX - start, 48, 2000));
        }}
      />
    </div>
  );
}
