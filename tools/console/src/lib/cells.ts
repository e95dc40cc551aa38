import { type Json, printJson } from "./json";

export interface Column {
  name: string;
  type: string;
}

export interface Rows {
  columns: Column[];
  rows: Json[][];
}

const NUMERIC = /^(smallint|integer|bigint|int[248]|real|double precision|float[48]|numeric(\(.*\))?|oid)$/;

export function isNumericType(type: string): boolean {
  return NUMERIC.test(type);
}

/** The text of a value, or null for SQL's NULL. */
export function cellText(value: Json | undefined, type = ""): string | null {
  if (value === null || value === undefined) return null;
  return typeof value === "string" && !/^jsonb?$/.test(type) ? value : printJson(value);
}

/** The start of a text on one line, for a cell. A value may have megabytes. */
export function preview(text: string, length = 200): string {
  const start = text.length > length ? `${text.slice(0, length)}…` : text;
  return start.replace(/\r\n|[\r\n]/g, "↵");
}
