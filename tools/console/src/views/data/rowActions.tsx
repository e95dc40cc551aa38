import { useState } from "preact/hooks";
import type { Table, TableColumn } from "../../api/catalog";
import { ApiError } from "../../api/http";
import { type Statement, execute } from "../../api/sql";
import type { Mode } from "../../lib/modes";
import { dottedName } from "../../lib/quote";
import { Facts } from "../../ui/Facts";
import { Options, formText, isEdited } from "../../ui/Fields";
import { Value } from "../../ui/Table";
import type { Action } from "../../ui/confirm";
import { CrdtField, readUpdate } from "./crdt";
import { type Assignments, type Changes, type Row, deleteRow, insertRow, keyOf, siblingsOf, updateRow } from "./rowSql";
import { RESOLVE_NOTE, SiblingChoice, chosenVersion } from "./siblings";

/** A view has no `mode`. */
export type KeyedTable = Table & { key: string[]; mode?: Mode; keepsSiblings: boolean };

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

/** A multi-leader table refuses updates of its key. */
const isWritable = (table: KeyedTable, name: string) =>
  table.mode?.replication !== "multi" || !table.key.includes(name);

function RowKey({ table, row }: { table: KeyedTable; row: Row }) {
  return (
    <Facts
      items={keyOf(table, row).map((value, at) => [
        table.key[at] ?? "",
        <code key={at}>
          <Value text={value} />
        </code>,
      ])}
    />
  );
}

function RowFields({ table, row }: { table: KeyedTable; row: Row }) {
  const field = (column: TableColumn, at: number) =>
    column.crdt ? (
      <CrdtField key={at} id={String(at)} name={column.name} kind={column.crdt} current={row[at]} />
    ) : (
      <ColumnField key={at} column={column} at={at} initial={row[at] ?? null} />
    );
  return <>{table.columns.map((column, at) => isWritable(table, column.name) && field(column, at))}</>;
}

/** What the user has changed in `RowFields`. */
function readChanges(table: KeyedTable, row: Row, form: FormData): Changes {
  return readAssignments(table, form).flatMap(([name, value], at): Changes => {
    if (table.columns[at]?.crdt) {
      const update = readUpdate(form, String(at));
      return update ? [[name, update]] : [];
    }
    const old = row[at] ?? null;
    const isChanged = old !== null && typeof value === "string" ? isEdited(old, value) : old !== value;
    return isChanged && isWritable(table, name) ? [[name, value]] : [];
  });
}

export const editRowAction = (table: KeyedTable, row: Row): Action => ({
  title: `Edit a row of ${dottedName(table)}`,
  description: "Only the columns that you change are written.",
  fields: (
    <>
      {table.mode?.replication === "multi" && <RowKey table={table} row={row} />}
      <RowFields table={table} row={row} />
    </>
  ),
  verb: "Save",
  run: async (form) => {
    const changes = readChanges(table, row, form);
    return changes.length > 0
      ? changeOneRow(table, updateRow(table, row, changes), "Row saved")
      : "Nothing was changed";
  },
});

export function resolveRowAction(table: KeyedTable, row: Row): Action {
  const versions = siblingsOf(table, row);
  const valuesOf = (version: Row) =>
    table.columns.flatMap(({ name }, at): [string, string | null][] =>
      isWritable(table, name) ? [[name, version[at] ?? null]] : [],
    );
  const show = (version: Row) => (
    <Facts
      items={valuesOf(version).map(([name, text]) => [
        name,
        <pre key={name} class="code-block">
          {text ?? <Value text={null} />}
        </pre>,
      ])}
    />
  );
  return {
    title: `Resolve the siblings of a row of ${dottedName(table)}`,
    description: RESOLVE_NOTE,
    fields: (
      <>
        <RowKey table={table} row={row} />
        <SiblingChoice versions={versions} show={show}>
          <RowFields table={table} row={row} />
        </SiblingChoice>
      </>
    ),
    verb: "Resolve",
    run: (form) => {
      const kept = chosenVersion(form, versions);
      // Every column is written: one that is left out would take its value from a sibling that may be newer than this list.
      const changes = kept ? valuesOf(kept.value) : [...new Map([...valuesOf(row), ...readChanges(table, row, form)])];
      return changeOneRow(table, updateRow(table, row, changes), "Siblings resolved");
    },
  };
}

export const deleteRowAction = (table: KeyedTable, row: Row): Action => ({
  title: `Delete this row of ${dottedName(table)}?`,
  description: `${table.keepsSiblings ? "All of its siblings are deleted. " : ""}This cannot be undone.`,
  fields: <RowKey table={table} row={row} />,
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
        <small>{column.crdt ?? column.type}</small>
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
