import { HTML, button, card, expect, link, rowsOf, runSql, test } from "../support/fixtures";

test.beforeAll(async ({ cluster }) => {
  await cluster.sql(`
    CREATE TABLE authors (id int PRIMARY KEY, name text CHECK (name <> '${HTML}'));
    CREATE TABLE books (id int PRIMARY KEY, author int REFERENCES authors ON DELETE CASCADE);
    INSERT INTO authors VALUES (1, 'Ann'), (2, 'Bob');
    CREATE VIEW named AS SELECT name, to_json(id) AS id FROM authors;
    CREATE MATERIALIZED VIEW counted AS SELECT count(*) AS n FROM authors;
    ANALYZE authors`);
});

test("views and materialized views are listed, described and browsed", async ({ page }) => {
  await page.goto("/#/schema?table=named");
  await expect(rowsOf(page, "Columns")).toHaveText([/^name/, /^id/]);
  await expect(card(page, "Definition")).toContainText("FROM authors");
  await link(page, "Browse rows").click();
  await expect(rowsOf(page, "Rows")).toHaveText(["Ann1", "Bob2"]);
  await expect(button(page, "Add row")).toHaveCount(0);
  await link(page, "counted materialized view").click();
  await expect(rowsOf(page, "Rows")).toHaveText(["2"]);
  await link(page, "Structure").click();
  await expect(card(page, "Replication and partitioning")).toContainText("raft");
  await link(page, "Definition").click();
  await expect(card(page, "Definition")).toContainText("count(*)");
});

test("a table shows its checks, its foreign keys in both directions and its size", async ({ page }) => {
  await page.goto("/#/schema?table=books");
  const constraints = rowsOf(page, "Foreign keys and checks");
  await expect(constraints).toContainText(["REFERENCES authors(id) ON DELETE CASCADE"]);
  await link(constraints, "public.authors").click();
  await expect(constraints).toContainText([HTML, "referenced bypublic.books"]);
  await expect(card(page, "Size")).toContainText(/Rows[1-9]\d* KiB/);
});

test("the editor shows notices beside a result and beside an error", async ({ page }) => {
  await page.goto("/#/sql");
  const messages = page.getByRole("list", { name: "Messages" }).getByRole("listitem");
  await runSql(page, `DO $$ BEGIN RAISE NOTICE '${HTML}'; END $$; SELECT 7`);
  await expect(messages).toHaveText([`NOTICE ${HTML}`]);
  await expect(page.getByRole("gridcell")).toHaveText(["7"]);
  await runSql(page, "DO $$ BEGIN RAISE WARNING 'first'; RAISE 'second'; END $$");
  await expect(messages).toHaveText(["WARNING first"]);
  await expect(page.getByRole("alert")).toContainText("second");
});

test("a record shows when it was written as a date", async ({ page, cluster }) => {
  await cluster.call("POST", "/namespaces", { name: "dated" });
  await cluster.call("PUT", "/data/records/a?namespace=dated", { value: "x" });
  await page.goto("/#/data?namespace=dated");
  await expect(rowsOf(page, "Records")).toContainText([/\d+ \w+ 20\d\d, \d\d:\d\d:\d\d/]);
});
