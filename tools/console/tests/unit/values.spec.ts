import { expect, test } from "@playwright/test";
import { cellText } from "../../src/lib/cells";
import { toCsv, toJson } from "../../src/lib/export";
import { bytes, millis } from "../../src/lib/format";
import { type Json, parseJson, printJson } from "../../src/lib/json";
import { parseIndexKey, toBase64Url } from "../../src/lib/keys";

const field = (value: Json, type = "text") =>
  toCsv({ columns: [{ name: "c", type }], rows: [[value]] }).slice('"c"\r\n'.length, -2);

test("JSON numbers keep every digit", () => {
  const text = '[9007199254740993,-9223372036854775808,1.10,1e+400,-0,7,{"n":0.12345678901234567890}]';
  expect(printJson(parseJson(text))).toBe(text);
  expect(JSON.stringify(JSON.parse(text)), "control").not.toBe(text);
  expect(parseJson("[7,0.5]")).toEqual([7, 0.5]);
});

test("JSON keys are only data", () => {
  const text = '{"__proto__":{"a":1},"isLosslessNumber":true,"toJSON":1,"value":"1"}';
  expect(printJson(parseJson(text))).toBe(text);
  expect(parseJson('{"a":1,"a":2}')).toEqual({ a: 2 });
});

test("a JSON string keeps its quotes, and text does not get any", () => {
  expect([cellText("a", "jsonb"), cellText("a", "text"), cellText(["a", null]), cellText(null)]).toEqual([
    '"a"',
    "a",
    '["a",null]',
    null,
  ]);
});

test("CSV quotes text, and tells NULL from the empty string", () => {
  expect([field('a "b",\r\nc'), field(""), field(null), field(true), field([1, "x"])]).toEqual([
    '"a ""b"",\r\nc"',
    '""',
    "",
    "true",
    '"[1,""x""]"',
  ]);
});

test("CSV defuses formulas in values and headers, but leaves numbers alone", () => {
  for (const text of ["=1+1", "+A1", "-2+3", "@SUM(A1)", "-cmd|' /c x'!A0", "\n=1", "  =1", "＝1", "'=1"])
    expect(field(text)).toBe(`"'${text}"`);
  for (const text of ["+44 20 7946 0000", "+1 (555) 123-4567", "-5 °C", "@name", "\tx", "- done!", "="])
    expect(field(text)).toBe(`"${text}"`);
  expect(toCsv({ columns: [{ name: "=a", type: "text" }], rows: [] })).toBe(`"'=a"\r\n`);
  expect([
    field(-1, "integer"),
    field("-1.50", "numeric"),
    field(parseJson("-9007199254740993"), "bigint"),
    field("a=b"),
  ]).toEqual(["-1", "-1.50", "-9007199254740993", '"a=b"']);
  expect(field("-Infinity", "double precision")).toBe(`"-Infinity"`);
});

test("the JSON export loses no column with a repeated name", () => {
  const columns = ["a", "a", "a_2"].map((name) => ({ name, type: "integer" }));
  expect(JSON.parse(toJson({ columns, rows: [[1, 2, null]] }))).toEqual([{ a: 1, a_3: 2, a_2: null }]);
  expect(JSON.parse(toJson({ columns, rows: [] }))).toEqual([]);
});

test("keys of records are encoded and split", () => {
  expect(toBase64Url("é?>~~~")).toBe(`${Buffer.from("é?>~~~").toString("base64url")}==`);
  expect(parseIndexKey("a")).toEqual({ partition_key: "a", clustering_key: null });
  expect(parseIndexKey(String.raw`a\|b\\|c\|`)).toEqual({ partition_key: "a|b\\", clustering_key: "c|" });
});

test("sizes and times get a unit", () => {
  expect([0, 1023, 1536, 2 ** 30, null].map(bytes)).toEqual(["0 B", "1023 B", "1.5 KiB", "1 GiB", "–"]);
  expect([0.0421, 12.34, 1500].map(millis)).toEqual(["42.1 µs", "12.3 ms", "1.5 s"]);
});
