// Finds statements in SQL text by PostgreSQL's lexical rules, without parsing them.
import { greatest } from "../../lib/numbers";

export interface Span {
  from: number;
  to: number;
}

const LETTER = "A-Za-z_\\u0080-\\uffff";
const TOKEN = new RegExp(
  [
    String.raw`(?<blank>\s+|--[^\n\r]*)`,
    String.raw`[eE]'(?:[^'\\]+|\\[^]|'')*'?`,
    String.raw`'[^']*'?`,
    String.raw`"[^"]*"?`,
    String.raw`(?<tag>\$(?:[${LETTER}][${LETTER}\d]*)?\$)[^]*?(?:\k<tag>|$)`,
    String.raw`[${LETTER}][${LETTER}\d$]*`,
    String.raw`\$\d+`,
    "[^]",
  ].join("|"),
  "y",
);

/** Block comments nest. */
function endOfComment(sql: string, start: number): number {
  const marks = /\/\*|\*\//g;
  marks.lastIndex = start;
  for (let depth = 0, mark; (mark = marks.exec(sql));) {
    depth += mark[0] === "/*" ? 1 : -1;
    if (depth === 0) return marks.lastIndex;
  }
  return sql.length;
}

/** Every token but white space and comments. */
function* tokens(sql: string): Generator<Span & { text: string }> {
  for (let from = 0; from < sql.length;) {
    if (sql.startsWith("/*", from)) {
      from = endOfComment(sql, from);
      continue;
    }
    TOKEN.lastIndex = from;
    const match = TOKEN.exec(sql);
    if (!match) return;
    const to = from + match[0].length;
    if (!match.groups?.blank) yield { from, to, text: match[0] };
    from = to;
  }
}

/** The statements, without their semicolons and the comments around them. */
export function splitStatements(sql: string): Span[] {
  const statements: Span[] = [];
  let current: Span | undefined;
  for (const { from, to, text } of tokens(sql)) {
    if (text === ";") current = undefined;
    else if (current) current.to = to;
    else statements.push((current = { from, to }));
  }
  return statements;
}

/** The statement that the cursor is in or behind; the first if it is before all. */
export function statementAt(sql: string, cursor: number): Span | undefined {
  const statements = splitStatements(sql);
  return statements.findLast(({ from }) => from <= cursor) ?? statements[0];
}

/** Errs on the side of asking: any statement that is not plainly a query counts as a write. */
export function mayWrite(statement: string): boolean {
  const words = Array.from(tokens(statement), ({ text }) => text.toLowerCase()).filter((word) => word !== "(");
  return (
    !["select", "values", "table", "with"].includes(words[0] ?? "") ||
    words.some((word) => ["insert", "update", "delete"].includes(word))
  );
}

/** The highest number of `$1`, `$2` and so on. */
export function parameterCount(sql: string): number {
  if (!/\$\d/.test(sql)) return 0;
  return greatest(Array.from(tokens(sql)), ({ text }) => (/^\$\d{1,5}$/.test(text) ? Number(text.slice(1)) : 0));
}

export function hasParameters(sql: string): boolean {
  return parameterCount(sql) > 0;
}

/** Whether EXPLAIN takes the statement. */
export function hasPlan(statement: string): boolean {
  const [first] = tokens(statement);
  return /^(select|insert|update|delete|merge|values|table|with|\()$/i.test(first?.text ?? "");
}

/** Statement statistics show `date '2024-01-01'` as `date $1`, which is not SQL. This makes it `$1::date`. */
export function withCasts(statement: string): string {
  return statement.replace(
    /\b(date|interval|time(?:stamp)?(?:tz| with(?:out)? time zone)?|uuid|jsonb?)\s+(\$\d+)/gi,
    "$2::$1",
  );
}

/** The length of a leading EXPLAIN with its options. */
export function explainPrefixLength(statement: string): number {
  return (
    /^explain\b\s*(\((?!\s*(select|values|with|table|\())[^)]*\)\s*|((analy[sz]e|verbose)\b\s*)*)/i.exec(statement)?.[0]
      .length ?? 0
  );
}

/** Converts the server's error position, in characters from 1, to an offset in UTF-16 code units. */
export function offsetOfPosition(sql: string, position: number): number {
  let offset = 0;
  for (let at = 1; at < position && offset < sql.length; at++)
    offset += (sql.codePointAt(offset) ?? 0) > 0xffff ? 2 : 1;
  return offset;
}

/** The token at an offset, or the last one if the offset is behind all. */
export function tokenAt(sql: string, offset: number): Span {
  let last: Span = { from: 0, to: 0 };
  for (const { from, to } of tokens(sql)) {
    last = { from, to };
    if (to > offset) break;
  }
  return last;
}
