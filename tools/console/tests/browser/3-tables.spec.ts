import { quoteIdentifier } from "../../src/lib/quote";
import { HTML, button, card, confirm, expect, link, rowsOf, test } from "../support/fixtures";

const TABLE = `a/b.c"; ${HTML}`;
const COLUMN = `"<b class=injected>?&#`;
const [table, column] = [quoteIdentifier(TABLE), quoteIdentifier(COLUMN)];

test.beforeAll(async ({ cluster }) => {
  await cluster.sql(`DROP TABLE IF EXISTS ${table}`);
  await cluster.sql(
    `CREATE TABLE ${table} (part int, id bigint, ${column} text, doc jsonb, tags varchar(3)[], n int DEFAULT 7, PRIMARY KEY (part, id))`,
  );
  await cluster.sql(`CREATE INDEX by_text ON ${table} (${column} DESC)`);
  await cluster.sql(`INSERT INTO ${table} SELECT g / 30, g, $1 FROM generate_series(0, 119) g`, [HTML]);
});

test("the schema browser shows structure, statistics and definition", async ({ page }) => {
  await page.goto("/#/schema");
  await page.getByRole("navigation", { name: "Tables" }).getByText(TABLE).click();
  await expect(page.getByRole("heading", { level: 1 })).toHaveText(`public.${TABLE}`);
  await expect(rowsOf(page, "Columns")).toContainText([
    "part primary key",
    "id primary keybigint",
    COLUMN,
    "jsonb",
    "character varying(3)[]",
    "7",
  ]);
  await expect(rowsOf(page, "Indexes").last()).toContainText(`by_textsecondarybtree (${column} DESC)`);
  await expect(card(page, "Replication and partitioning")).toContainText(
    "ReplicationraftReplication factor3Partitioningauto",
  );

  await link(page, "Statistics").click();
  await button(page, "Analyze").click();
  await confirm(page, "Analyze");
  await expect(card(page, "Column statistics")).toContainText("120 rows");
  await link(page, "id").click();
  await expect(card(page, "Histogram of id").locator("figcaption")).toHaveText(/^0.*119$/);
  await link(page, COLUMN).click();
  await page.reload();
  await expect(rowsOf(page, "Most common values")).toHaveText([`${HTML}120100%`]);

  await link(page, "Definition").click();
  await expect(page.locator("pre")).toContainText("CREATE INDEX by_text");
});

test("rows are paged by primary key and filtered", async ({ page }) => {
  await page.goto(`/#/data?table=${encodeURIComponent(TABLE)}`);
  const ids = rowsOf(page, "Rows").locator("td:nth-child(2)");
  const range = (from: number, length: number) => Array.from({ length }, (_, at) => String(from + at));
  await expect(ids).toHaveText(range(0, 50));
  await button(page, "Next page").click();
  await expect(ids).toHaveText(range(50, 50));
  await button(page, "Next page").click();
  await expect(ids).toHaveText(range(100, 20));
  await expect(button(page, "Next page")).toBeDisabled();
  await button(page, "Previous page").click();
  await expect(ids).toHaveText(range(50, 50));

  const filter = async (name: string, operator: string, value: string) => {
    await page.getByLabel("Column", { exact: true }).selectOption(name);
    await page.getByLabel("Operator").selectOption(operator);
    await page.getByRole("textbox", { name: "Value" }).fill(value);
    await button(page, "Filter").click();
  };
  await filter("id", ">=", "117");
  await expect(ids).toHaveText(range(117, 3));
  await filter(COLUMN, "contains", "' OR true --");
  await expect(page.getByText("No row matches the filter")).toBeVisible();
  await filter("id", "=", "seven");
  await expect(page.getByRole("alert")).toContainText("22P02");
});

test("a row is added, edited and deleted", async ({ page, cluster }) => {
  const stored = () =>
    cluster.sql(`SELECT id::text, ${column}, doc::text, tags::text, n FROM ${table} WHERE part = -1`);
  const dialog = page.getByRole("dialog");
  const field = (name: string) => dialog.getByRole("textbox", { name, exact: true });
  await page.goto(`/#/data?table=${encodeURIComponent(TABLE)}&column=part&op=%3C&value=0`);
  await button(page, "Add row").click();
  for (const [name, value] of Object.entries({ part: "-1", id: "9007199254740993", doc: '{"a": 1}', tags: "{long}" }))
    await field(name).fill(value);
  await button(dialog, "Add").click();
  await expect(dialog.getByRole("alert")).toContainText("22001");
  await field("tags").fill("{a,b}");
  await confirm(page, "Add");
  expect(await stored()).toEqual([["9007199254740993", null, '{"a": 1}', "{a,b}", 7]]);

  await button(page, "Edit").click();
  await field(COLUMN).fill(`'); DROP TABLE places; --\n${HTML}`);
  await dialog.getByLabel("Kind of value for n", { exact: true }).selectOption("NULL");
  await confirm(page, "Save");
  await expect(rowsOf(page, "Rows")).toContainText([`--↵${HTML}`]);
  expect(await stored()).toEqual([
    ["9007199254740993", `'); DROP TABLE places; --\n${HTML}`, '{"a": 1}', "{a,b}", null],
  ]);

  await button(page, "Delete").click();
  await page.keyboard.press("Escape");
  expect(await stored()).toHaveLength(1);
  await button(page, "Delete").click();
  await confirm(page, "Delete");
  await expect(page.getByText("No row matches the filter")).toBeVisible();
  expect(await cluster.sql(`SELECT count(*) FROM ${table}`)).toEqual([[120]]);
});

test("a table without a primary key is paged, but its rows cannot be changed", async ({ page, cluster }) => {
  await cluster.sql(
    "CREATE TABLE heap (n int); INSERT INTO heap SELECT generate_series FROM generate_series(100, 150)",
  );
  await page.goto("/#/data?table=heap");
  await button(page, "Next page").click();
  await expect(rowsOf(page, "Rows")).toHaveText(["150"]);
  await expect(button(page, "Edit")).toHaveCount(0);
});
