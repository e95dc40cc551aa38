import type { ComponentChildren } from "preact";
import { preview } from "../lib/cells";
import { Icon } from "./Icon";

export interface TableColumn<T> {
  title: string;
  cell: (row: T) => ComponentChildren;
  /** `number` aligns right; `prose` wraps; `actions` also hides the title and stays in view. */
  kind?: "number" | "code" | "prose" | "actions";
  /** The address that orders the rows by this column, descending. */
  sort?: { href: string; isCurrent: boolean };
}

/** A table of up to some hundred rows. `Grid` is for more. */
export function Table<T>({ label, columns, rows }: { label: string; columns: TableColumn<T>[]; rows: T[] }) {
  return (
    <div class="table-scroll">
      <table class="table" aria-label={label}>
        <thead>
          <tr>
            {columns.map(({ title, kind, sort }, at) => (
              <th key={at} scope="col" class={kind} aria-sort={sort?.isCurrent ? "descending" : undefined}>
                {sort ? <a href={sort.href}>{title}</a> : <span>{title}</span>}
                {sort?.isCurrent && <Icon name="down" />}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row, line) => (
            <tr key={line}>
              {columns.map(({ cell, kind }, at) => (
                <td key={at} class={kind}>
                  {cell(row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

/** A stored value on one line. NULL looks different from the text "NULL". */
export function Value({ text }: { text: string | null }) {
  return text === null ? <span class="null">NULL</span> : <span class="value">{preview(text)}</span>;
}
