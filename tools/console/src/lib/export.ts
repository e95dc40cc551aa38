import { type Rows, cellText, isNumericType } from "./cells";
import { type Json, isNumber, printJson } from "./json";

/**
 * What a spreadsheet runs: `=`, or another sign before a function, a link, a cell or a calculation. `distdb import` takes the
 * apostrophe off by the same pattern (`src/cli/formula.rs`).
 */
const FORMULA = new RegExp(
  String.raw`^'*[\s\p{Cc}]*(?:[=＝].` +
    String.raw`|[-+@－＋＠].*(?:\p{L}[0-9._]{0,20}\s*[(（]|\S![\p{L}0-9$_'"])` +
    String.raw`|[-+－＋](?:\P{L}*[0-9)]\s*[+*^&]|(?:\P{L}*[-+*/^&(])?\s*\$?[A-Za-z]{1,3}\$?[0-9]+(?:$|[^\p{L}0-9])))`,
  "su",
);
const NUMBER = /^-?\d+(\.\d+)?(e[+-]?\d+)?$/i;

/** Quotes a text. An apostrophe in front keeps a spreadsheet from running it as a formula. */
function csvText(text: string): string {
  return `"${FORMULA.test(text) ? "'" : ""}${text.replaceAll('"', '""')}"`;
}

function csvField(value: Json | undefined, type: string): string {
  const text = cellText(value, type);
  if (text === null) return "";
  // The server sends `numeric` as a string.
  const isBare = typeof value === "boolean" || isNumber(value ?? null) || (isNumericType(type) && NUMBER.test(text));
  return isBare ? text : csvText(text);
}

/** RFC 4180 with a header. As in COPY, NULL is an empty field and the empty string is `""`. */
export function toCsv({ columns, rows }: Rows): string {
  const header = columns.map((column) => csvText(column.name)).join(",");
  const lines = rows.map((row) => columns.map((column, at) => csvField(row[at], column.type)).join(","));
  return `${[header].concat(lines).join("\r\n")}\r\n`;
}

/** An array with one object per row. A repeated column name gets a number, so that no value is lost. */
export function toJson({ columns, rows }: Rows): string {
  const taken = new Set(columns.map((column) => column.name));
  const keys = columns.map(({ name }, at) => {
    if (columns.findIndex((column) => column.name === name) === at) return JSON.stringify(name);
    let number = 2;
    while (taken.has(`${name}_${number}`)) number++;
    taken.add(`${name}_${number}`);
    return JSON.stringify(`${name}_${number}`);
  });
  const objects = rows.map((row) => `\n  {${keys.map((key, at) => `${key}:${printJson(row[at])}`).join(",")}}`);
  return `[${objects.join(",")}\n]\n`;
}
