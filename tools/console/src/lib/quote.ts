export interface TableName {
  database: string;
  schema: string;
  name: string;
}

/** Always quotes, so that keywords, capitals and punctuation in a name need no special cases. */
export function quoteIdentifier(name: string): string {
  return `"${name.replaceAll('"', '""')}"`;
}

export function quoteTable(table: TableName): string {
  return `${quoteIdentifier(table.schema)}.${quoteIdentifier(table.name)}`;
}

/** The name as the HTTP routes take it, and as the console shows it. */
export function dottedName(table: TableName): string {
  return `${table.schema}.${table.name}`;
}
