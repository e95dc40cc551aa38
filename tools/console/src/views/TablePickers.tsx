import { address, navigate, tableAddress } from "../app/router";
import { DEFAULT_DATABASE } from "../api/sql";
import { type TableName, dottedName } from "../lib/quote";
import { Select } from "../ui/Fields";
import { DatabaseSelect } from "./DatabaseSelect";

interface Props {
  view: string;
  database: string;
  tables?: TableName[];
  table?: TableName;
  /** The view shows all tables if its address names none. */
  hasAll?: boolean;
}

export function TablePickers({ view, database, tables = [], table, hasAll }: Props) {
  const all = address(view, { db: database === DEFAULT_DATABASE ? undefined : database });
  const choices = tables.map((other) => [tableAddress(view, other), dottedName(other)] as const);
  return (
    <>
      <DatabaseSelect value={database} onChange={(db) => navigate(address(view, { db }))} />
      <Select
        label="Table"
        value={table ? tableAddress(view, table) : all}
        choices={table && !hasAll ? choices : [[all, hasAll ? "All tables" : "None"], ...choices]}
        onChange={navigate}
      />
    </>
  );
}
