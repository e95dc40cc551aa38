import { HTML, button, confirm, expect, link, rowsOf, test } from "../support/fixtures";

test("a statement on another node is listed and cancelled, and finished ones are timed", async ({ page, cluster }) => {
  const run = (sql: string) =>
    fetch(`${cluster.nodeUrl(2)}/sql`, {
      method: "POST",
      headers: { "Content-Type": "application/json" },
      body: JSON.stringify({ sql }),
    }).then((response) => response.text());
  await run("SELECT pg_sleep(1) AS finished");
  const sleeping = run(`SELECT '${HTML}', pg_sleep(100)`);

  await page.goto("/#/activity");
  const row = rowsOf(page, "Sessions").filter({ hasText: "onerror" });
  await expect(row).toContainText(/node2.*active/);
  await button(row, "Cancel the statement").click();
  await confirm(page, "Cancel the statement");
  expect(await sleeping).toContain("57014");
  await expect(row).toHaveCount(0);
  await expect(rowsOf(page, "Statements").filter({ hasText: "pg_sleep($1) AS finished" })).toHaveCount(1);
});

test("statements are searched and sorted, and explained without running", async ({ page, cluster }) => {
  await cluster.sql("CREATE TABLE tally (id int PRIMARY KEY, n int, day date); INSERT INTO tally VALUES (1, 0)");
  await cluster.sql("UPDATE tally SET n = n + 1, day = date '2024-02-29' WHERE n >= 0;".repeat(3));
  await cluster.sql("SELECT day, count(*) FROM tally, generate_series(1, 2) GROUP BY 1 ORDER BY 2 DESC LIMIT 5");
  await page.goto("/#/activity");
  await expect(page.locator("th[aria-sort]")).toHaveText("Total");
  await page.getByRole("searchbox").fill("TALLY");
  const rows = rowsOf(page, "Statements");
  await expect(rows.filter({ hasNotText: "tally" })).toHaveCount(0);
  await expect(page.getByRole("searchbox")).toBeFocused();
  await link(page, "Calls").click();
  await expect(rows.first()).toContainText("UPDATE tally");
  // The buttons cover the last digits of a table that is too wide. At 1280 pixels, 60 are left for longer figures.
  await page.setViewportSize({ width: 1220, height: 768 });
  const scroller = page.locator(".table-scroll").last();
  await expect.poll(() => scroller.evaluate((it) => it.scrollWidth - it.clientWidth)).toBe(0);
  await button(rows.first(), "Plan").click();
  await expect(page.locator(".plan")).toContainText("Update on tally");
  expect(await cluster.sql("SELECT n FROM tally")).toEqual([[3]]);

  await page.goBack();
  await expect(page.getByRole("searchbox")).toHaveValue("TALLY");
  await button(rows.filter({ hasText: "GROUP BY" }), "Plan").click();
  await expect(page.locator(".plan")).toContainText("Aggregate");
});
