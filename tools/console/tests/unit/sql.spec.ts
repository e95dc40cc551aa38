import { expect, test } from "@playwright/test";
import { deleteRow, insertRow, selectPage, updateRow } from "../../src/views/data/rowSql";
import {
  explainPrefixLength,
  hasParameters,
  mayWrite,
  offsetOfPosition,
  splitStatements,
  statementAt,
} from "../../src/views/sql/statements";

const split = (sql: string) => splitStatements(sql).map(({ from, to }) => sql.slice(from, to));

test("a semicolon in a string, name or comment ends no statement", () => {
  const statements = [
    "SELECT ';', 'it''s;'",
    String.raw`SELECT E'\';', '\'`,
    'SELECT "a;""b"',
    "SELECT $$;$$, $x$ $$; $x$",
    "SELECT /* ; /* ; */ ; */ 1 -- ;\n+ 2",
    "SELECT a$b$, $1",
    String.raw`SELECT date'\'`,
    "SELECT 'open;",
  ];
  expect(split(statements.join(" ;; -- c\n"))).toEqual(statements);
  expect(split(" -- nothing\n;")).toEqual([]);
});

test("the cursor belongs to the statement before it", () => {
  expect([0, 4, 5, 6].map((cursor) => statementAt(" a b; c", cursor)?.from)).toEqual([1, 1, 1, 6]);
});

test("only plain queries are measured without a confirmation", () => {
  for (const sql of ["select 'delete'", "/* update */ (SELECT 1)", "WITH a AS (SELECT 1) TABLE a"])
    expect(mayWrite(sql), sql).toBe(false);
  for (const sql of ["Delete FROM t", "WITH a AS (SELECT 1) UPDATE t SET b = 1", "EXECUTE p", ""])
    expect(mayWrite(sql), sql).toBe(true);
});

test("EXPLAIN, parameters and error positions are found", () => {
  const rest = (sql: string) => sql.slice(explainPrefixLength(sql));
  expect(["EXPLAIN (analyze) SELECT 1", "explain analyze verbose SELECT 1", "SELECT 1"].map(rest)).toEqual(
    Array(3).fill("SELECT 1"),
  );
  expect(rest("EXPLAIN (SELECT 1)")).toBe("(SELECT 1)");
  expect(["SELECT $1", "SELECT '$1'", "SELECT a$1"].map(hasParameters)).toEqual([true, false, false]);
  expect([1, 2, 3, 99].map((position) => offsetOfPosition("a😀b", position))).toEqual([0, 1, 3, 4]);
});

const source = {
  database: "d",
  schema: "s.1",
  name: 't"',
  key: ["b", 'a"'],
  columns: ['a"', "b", "c"].map((name) => ({ name, type: "text" })),
};
const row = ["'1", "2", null];

test("changes quote every name and pass every value as a parameter", () => {
  expect(
    insertRow(source, [
      ['a"', "x"],
      ["b", undefined],
      ["c", null],
    ]),
  ).toEqual({ sql: 'INSERT INTO "s.1"."t""" ("a""", "b", "c") VALUES ($1, DEFAULT, $2)', params: ["x", null] });
  expect(updateRow(source, row, [["c", "y"]])).toEqual({
    sql: 'UPDATE "s.1"."t""" SET "c" = $1 WHERE "b" = $2 AND "a""" = $3',
    params: ["y", "2", "'1"],
  });
  expect(deleteRow(source, row)).toEqual({
    sql: 'DELETE FROM "s.1"."t""" WHERE "b" = $1 AND "a""" = $2',
    params: ["2", "'1"],
  });
  expect(() => deleteRow({ ...source, key: [] }, row)).toThrow("primary key");
});

test("a page continues behind the last key", () => {
  const { sql, params } = selectPage(source, { column: "c", operator: "<", value: "v" }, { last: row, offset: 50 }, 51);
  expect(sql).toContain(
    'WHERE t."c" < $1 AND t."b" >= $2 AND (t."b", t."a""") > ($2, $3) ORDER BY t."b", t."a""" LIMIT 51',
  );
  expect(params).toEqual(["v", "2", "'1"]);
});
