import {
  type Completion,
  completeFromList,
  ifNotIn,
  type CompletionContext,
  type CompletionResult,
} from "@codemirror/autocomplete";
import { PostgreSQL, type SQLNamespace, sql } from "@codemirror/lang-sql";
import type { Extension } from "@codemirror/state";
import { type Table, loadFunctions, loadTables } from "../../api/catalog";
import { groupBy } from "../../lib/numbers";
import { quoteIdentifier } from "../../lib/quote";
import { statementAt } from "./statements";

export interface Names {
  tables: Table[];
  functions: string[];
}

export async function loadNames(database: string, signal: AbortSignal): Promise<Names> {
  const [tables, functions] = await Promise.all([loadTables(database, signal), loadFunctions(signal)]);
  return { tables, functions };
}

/** PostgreSQL's reserved words, which are names only in quotes. */
const RESERVED = new Set(
  `all analyse analyze and any array as asc asymmetric authorization binary both case cast check collate collation column
  concurrently constraint create cross current_catalog current_date current_role current_schema current_time
  current_timestamp current_user default deferrable desc distinct do else end except false fetch for foreign freeze from
  full grant group having ilike in initially inner intersect into is isnull join lateral leading left like limit localtime
  localtimestamp natural not notnull null offset on only or order outer overlaps placing primary references returning right
  select session_user similar some symmetric table tablesample then to trailing true union unique user using variadic
  verbose when where window with`.split(/\s+/),
);
const NO_NAMES_IN = ["String", "LineComment", "BlockComment", "QuotedIdentifier"];

function nameCompletion(label: string, type: string, detail?: string): Completion {
  const isPlain = /^[a-z_][a-z_\d]*$/.test(label) && !RESERVED.has(label);
  return { label, type, detail, boost: 2, apply: isPlain ? undefined : quoteIdentifier(label) };
}

const columnsOf = (table: Table) => table.columns.map(({ name, type }) => nameCompletion(name, "property", type));

function namespace(tables: Table[]): SQLNamespace {
  // lang-sql splits a key at its dots, unless they are escaped.
  const entry = (name: string, type: string, detail: string, children: SQLNamespace) =>
    [name.replaceAll(".", "\\."), { self: nameCompletion(name, type, detail), children }] as const;
  const ofSchema = (members: Table[]) =>
    Object.fromEntries(members.map((table) => entry(table.name, "type", "table", columnsOf(table))));
  return Object.fromEntries(
    [...groupBy(tables, ({ schema }) => schema)].map(([schema, members]) =>
      entry(schema, "namespace", "schema", ofSchema(members)),
    ),
  );
}

/** lang-sql offers columns only behind `table.`. This offers those of every table that the statement mentions. */
function bareColumns(tables: Table[]) {
  return (context: CompletionContext): CompletionResult | null => {
    const word = context.matchBefore(/[\w.]*/);
    if (!word || word.text.includes(".") || (word.text === "" && !context.explicit)) return null;
    const whole = context.state.doc.toString();
    const span = statementAt(whole, context.pos);
    const statement = whole.slice(span?.from, span?.to);
    const words = new Set(statement.toLowerCase().match(/\w+/g));
    const mentioned = tables.filter(({ name }) => words.has(name) || statement.includes(quoteIdentifier(name)));
    return { from: word.from, options: mentioned.flatMap(columnsOf), validFor: /^\w*$/ };
  };
}

/** The language with completion of keywords, and of the given names. */
export function language({ tables, functions }: Names = { tables: [], functions: [] }): Extension {
  const calls = completeFromList(functions.map((label) => ({ label, type: "function", detail: "function" })));
  return [
    sql({ dialect: PostgreSQL, schema: namespace(tables), defaultSchema: "public", upperCaseKeywords: true }),
    PostgreSQL.language.data.of({ autocomplete: ifNotIn(NO_NAMES_IN, bareColumns(tables)) }),
    PostgreSQL.language.data.of({ autocomplete: ifNotIn([...NO_NAMES_IN, "CompositeIdentifier"], calls) }),
  ];
}
