import { type Rows, cellText } from "../../lib/cells";
import { clamp, greatest } from "../../lib/numbers";

export const ROW_HEIGHT = 28;
export const HEADER_HEIGHT = 44;
export const GUTTER_WIDTH = 68;
/** More rows would exceed the greatest height that Firefox gives an element. */
export const ROWS_MAX = 500_000;
const CHARACTER_WIDTH = 7.6;

export interface Position {
  row: number;
  column: number;
}

/** Widths that fit the first and the last rows. */
export function fittingWidths({ columns, rows }: Rows): number[] {
  const sample = rows.slice(0, 100).concat(rows.slice(-20));
  const widthMax = columns.length === 1 ? 1100 : 440;
  return columns.map(({ name, type }, at) => {
    const longest = greatest(sample, (row) => cellText(row[at], type)?.length ?? 4);
    return clamp(Math.ceil(Math.max(longest, name.length, type.length) * CHARACTER_WIDTH) + 26, 72, widthMax);
  });
}

/** Where a key moves the active cell, or undefined if it is no key for moving. */
export function moved(
  from: Position,
  key: string,
  toEdge: boolean,
  last: Position,
  pageRows: number,
): Position | undefined {
  const { row, column } = from;
  const targets: Partial<Record<string, [number, number]>> = {
    ArrowUp: [toEdge ? 0 : row - 1, column],
    ArrowDown: [toEdge ? last.row : row + 1, column],
    ArrowLeft: [row, toEdge ? 0 : column - 1],
    ArrowRight: [row, toEdge ? last.column : column + 1],
    PageUp: [row - pageRows, column],
    PageDown: [row + pageRows, column],
    Home: [toEdge ? 0 : row, 0],
    End: [toEdge ? last.row : row, last.column],
  };
  const target = targets[key];
  return target && { row: clamp(target[0], 0, last.row), column: clamp(target[1], 0, last.column) };
}
