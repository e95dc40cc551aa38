import { HTML, button, confirm, expect, rowsOf, test } from "../support/fixtures";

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
  await expect(rowsOf(page, "Slowest statements").filter({ hasText: "pg_sleep($1) AS finished" })).toHaveCount(1);
});
