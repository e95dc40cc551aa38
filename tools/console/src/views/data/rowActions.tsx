import { useState } from "preact/hooks";
import type { Table, TableColumn } from "../../api/catalog";
import { ApiError } from "../../api/http";
import { type Statement, execute } from "../../api/sql";
import { dottedName } from "../../lib/quote";
import { Facts } from "../../ui/Facts";
import { Options, formText, isEdited } from "../../ui/Fields";
import { Value } from "../../ui/Table";
import type { Action } from "../../ui/confirm";
import { type Assignments, type Row, deleteRow, insertRow, keyOf, updateRow } from "./rowSql";

export type KeyedTable = Table & { key: string[] };

async function changeOneRow(table: Table, statement: Statement, message: string): Promise<string> {
  const { row_count: changed } = await execute(table.database, statement);
  if (changed === 0)
    throw new ApiError({ message: "The row no longer exists", hint: "Refresh the list to see the current rows." });
  return message;
}

function readAssignments(table: Table, form: FormData): Assignments {
  return table.columns.map(({ name }, at) => {
    const mode = formText(form, `mode${at}`);
    return [name, mode === "NULL" ? null : mode === "Default" ? undefined : formText(form, `value${at}`)];
  });
}

export const addRowAction = (table: KeyedTable): Action => ({
  title: `Add a row to ${dottedName(table)}`,
  fields: table.columns.map((column, at) => (
    <ColumnField
      key={at}
      column={column}
      at={at}
      initial={column.default !== null ? undefined : column.required ? "" : null}
    />
  )),
  verb: "Add",
  run: (form) => changeOneRow(table, insertRow(table, readAssignments(table, form)), "Row added"),
});

export const editRowAction = (table: KeyedTable, row: Row): Action => ({
  title: `Edit a row of ${dottedName(table)}`,
  description: "Only the columns that you change are written.",
  fields: table.columns.map((column, at) => <ColumnField key={at} column={column} at={at} initial={row[at] ?? null} />),
  verb: "Save",
  run: async (form) => {
    const changes = readAssignments(table, form).filter(([, value], at) => {
      const old = row[at] ?? null;
      return old !== null && typeof value === "string" ? isEdited(old, value) : old !== value;
    });
    return changes.length > 0
      ? changeOneRow(table, updateRow(table, row, changes), "Row saved")
      : "Nothing was changed";
  },
});

export const deleteRowAction = (table: KeyedTable, row: Row): Action => ({
  title: `Delete this row of ${dottedName(table)}?`,
  description: "This cannot be undone.",
  fields: (
    <Facts
      items={keyOf(table, row).map((value, at) => [
        table.key[at] ?? "",
        <code key={at}>
          <Value text={value} />
        </code>,
      ])}
    />
  ),
  verb: "Delete",
  danger: true,
  run: () => changeOneRow(table, deleteRow(table, row), "Row deleted"),
});

/** `initial` is a value, NULL, or `undefined` for the default. Typing turns either of the last two into a value. */
function ColumnField({ column, at, initial }: { column: TableColumn; at: number; initial: string | null | undefined }) {
  const [mode, setMode] = useState(initial === undefined ? "Default" : initial === null ? "NULL" : "Value");
  const [text, setText] = useState(initial ?? "");
  const modes = ["Value", ...(column.required ? [] : ["NULL"]), ...(column.default === null ? [] : ["Default"])];
  return (
    <div class="column-field">
      <label for={`value${at}`}>
        <strong>{column.name}</strong>
        <small>{column.type}</small>
      </label>
      <textarea
        id={`value${at}`}
        name={`value${at}`}
        aria-label={column.name}
        rows={1}
        spellcheck={false}
        value={mode === "Value" ? text : ""}
        placeholder={mode === "Default" ? (column.default ?? "") : mode === "NULL" ? "NULL" : ""}
        onInput={(event) => {
          setText(event.currentTarget.value);
          setMode("Value");
        }}
      />
      <select
        name={`mode${at}`}
        aria-label={`Kind of value for ${column.name}`}
        value={mode}
        hidden={modes.length === 1}
        onChange={(event) => setMode(event.currentTarget.value)}
      >
        <Options choices={modes} selected={mode} />
      </select>
    </div>
  );
}
