import type { Page } from "@playwright/test";
import { readFile } from "node:fs/promises";
import { type Metrics, isLive } from "../../src/api/cluster";
import { sum } from "../../src/lib/numbers";
import { HTML, button, confirm, enterSql, expect, link, rowsOf, runSql, test } from "../support/fixtures";

async function exported(page: Page, format: string): Promise<string> {
  const [download] = await Promise.all([page.waitForEvent("download"), button(page, format).click()]);
  return readFile(await download.path(), "utf8");
}

test.beforeEach(async ({ page }) => {
  await page.goto("/#/sql");
});

test("results keep markup as text and numbers exact, in the grid and in exports", async ({ page }) => {
  await runSql(
    page,
    `SELECT '${HTML}' AS "<b class=injected>", 9007199254740993 AS big, '=1+1' AS formula, -1.50 AS n, NULL AS nothing`,
  );
  await expect(page.getByRole("gridcell")).toHaveText([HTML, "9007199254740993", "=1+1", "-1.50", "NULL"]);
  await page.getByRole("grid").press("Enter");
  await expect(page.getByRole("dialog").locator("pre")).toHaveText(HTML);
  await page.keyboard.press("Escape");

  const html = HTML.replaceAll('"', '""');
  expect(await exported(page, "CSV")).toBe(
    `"<b class=injected>","big","formula","n","nothing"\r\n"${html}",9007199254740993,"'=1+1",-1.50,\r\n`,
  );
  expect(await exported(page, "JSON")).toContain('"big":9007199254740993,"formula":"=1+1"');

  await enterSql(page, "SELECT $1::bigint + 1");
  await page.getByLabel("Parameters").fill("[9007199254740993]");
  await page.keyboard.press("ControlOrMeta+Enter");
  await expect(page.getByRole("gridcell")).toHaveText(["9007199254740994"]);
});

test("the grid reaches the last of 100,000 rows with few elements", async ({ page }) => {
  await runSql(page, "SELECT g, 'row ' || g AS name FROM generate_series(1, 100000) g");
  await expect(page.getByText("100,000 rows in")).toBeVisible();
  await page.getByRole("grid").press("ControlOrMeta+End");
  await expect(page.getByRole("gridcell", { selected: true })).toHaveText("row 100000");
  await expect(page.getByRole("gridcell", { selected: true })).toBeInViewport();
  expect(await page.getByRole("row").count()).toBeLessThan(100);
  const header = page.getByRole("columnheader").first();
  await header.locator(".grid-resize").dragTo(page.getByRole("grid"), { targetPosition: { x: 468, y: 20 } });
  await expect(header).toHaveCSS("width", "400px");
  expect((await exported(page, "CSV")).split("\r\n")).toHaveLength(100_002);
});

test("the grid reaches the last of 300 columns", async ({ page }) => {
  await runSql(
    page,
    `SELECT ${Array.from({ length: 300 }, (_, at) => `g + ${at}`).join(", ")} FROM generate_series(1, 200) g`,
  );
  await page.getByRole("grid").press("ControlOrMeta+End");
  await expect(page.getByRole("gridcell", { selected: true })).toHaveText("499");
  await expect(page.getByRole("gridcell", { selected: true })).toBeInViewport();
  expect(await page.getByRole("columnheader").count()).toBeLessThan(40);
});

test("an error is marked at its position, and the history brings a statement back", async ({ page }) => {
  await runSql(page, "SELECT '😀😀' AS a,\n  '😀', missing FROM places");
  await expect(page.getByRole("alert")).toContainText("42703");
  await expect(page.getByRole("alert")).toContainText("Line 2, column 8");
  await expect(page.locator(".cm-lintRange-error")).toHaveText("missing");
  await enterSql(page, "SELECT absent FROM places");
  await expect(page.locator(".cm-lintRange-error")).toHaveCount(0);
  await button(page, "Explain").click();
  await expect(page.locator(".cm-lintRange-error")).toHaveText("absent");

  await page.reload();
  await link(page, "History").click();
  await page.getByRole("button", { name: /missing FROM places/ }).click();
  await expect(page.getByRole("textbox", { name: "SQL" })).toContainText("missing FROM places");
});

test("completion offers the catalog's names, quoted where they need it", async ({ page }) => {
  await runSql(page, `CREATE TABLE completed (id int PRIMARY KEY, "Odd ""name""" text)`);
  await expect(page.getByText("CREATE TABLE succeeded")).toBeVisible();
  const complete = (sql: string, option: string) =>
    // The catalog is loaded in the background.
    expect(async () => {
      await enterSql(page, sql);
      await page.keyboard.press("Control+Space");
      await page.getByRole("listbox").getByRole("option", { name: option }).click({ timeout: 2000 });
    }).toPass();
  await complete("SELECT * FROM comple", "completed");
  await complete("SELECT * FROM completed WHERE Od", "Odd");
  await expect(page.getByRole("textbox", { name: "SQL" })).toHaveText(`SELECT * FROM completed WHERE "Odd ""name"""`);
});

test("Cancel ends the statement on the server", async ({ page, cluster }) => {
  const total = async (name: "connections" | "statement_errors") => {
    const { nodes } = await cluster.call<Metrics>("GET", "/cluster/metrics");
    return sum(nodes[0]?.cores.filter(isLive) ?? [], (core) => core[name]);
  };
  const errors = await total("statement_errors");
  await runSql(page, "SELECT pg_sleep(3600)");
  await expect(page.getByText("Running for")).toBeVisible();
  // The console's own queries are connections too, so only this shows that the statement has begun.
  const running = "SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND query = $1";
  await expect.poll(() => cluster.sql(running, ["SELECT pg_sleep(3600)"])).toEqual([[1]]);
  expect(await total("connections")).toBeGreaterThan(0);
  await button(page, "Cancel").click();
  await expect(page.getByText("Cancelled", { exact: true })).toBeVisible();
  await expect.poll(() => total("connections")).toBe(0);
  await expect.poll(() => total("statement_errors")).toBeGreaterThan(errors);

  // Only the selection runs.
  await enterSql(page, "SELECT pg_sleep(3600);\nSELECT 42");
  await page.keyboard.press("Shift+Home");
  await button(page, "Run").click();
  await expect(page.getByRole("gridcell")).toHaveText(["42"]);
});

test("the plan shows rows by operator, node and fragment, and a write needs a confirmation", async ({
  page,
  cluster,
}) => {
  await enterSql(page, `DELETE FROM places; SELECT name FROM places WHERE name <> '${HTML}'`);
  await button(page, "Explain analyze").click();
  await expect(page).toHaveURL(/tab=plan/);
  const scan = page.getByRole("treegrid").getByRole("row", { name: /Scan/ });
  await expect(scan).toContainText("<img src=x");
  await expect(scan.locator("td").nth(2)).toHaveText("1,000");
  await scan.click();
  for (const table of ["By node", "By fragment"]) {
    await expect(rowsOf(page, table).first()).toContainText(/node\d/);
    const rows = await rowsOf(page, table).locator("td:nth-child(4)").allTextContents();
    expect(sum(rows, (text) => Number(text.replace(",", "")))).toBe(1000);
  }
  await page.keyboard.press("Home");
  await page.keyboard.press("ArrowLeft");
  await expect(scan).toHaveCount(0);

  const name = () => cluster.sql("SELECT name FROM places WHERE id = 1");
  const before = await name();
  await enterSql(page, "UPDATE places SET name = 'measured' WHERE id = 1");
  await button(page, "Explain analyze").click();
  await confirm(page, "Cancel");
  expect(await name()).toEqual(before);
  await button(page, "Explain analyze").click();
  await confirm(page, "Run");
  await expect(page.getByRole("treegrid")).toContainText("Update on places");
  expect(await name()).toEqual([["measured"]]);
});
