import { HTML, button, confirm, expect, rowsOf, test } from "../support/fixtures";

test("a namespace is created, its records are added, found, edited and deleted, and it is dropped", async ({
  page,
  cluster,
}) => {
  const dialog = page.getByRole("dialog");
  const records = rowsOf(page, "Records");
  const stored = () => cluster.sql("SELECT partition_key, clustering_key, value FROM kv.things ORDER BY 1");
  await page.goto("/#/data");
  await button(page, "New namespace").click();
  await dialog.getByLabel("Name").fill("things");
  await dialog.getByLabel("Indexed fields").fill("colour");
  await confirm(page, "Create");
  await expect(page.getByText("This namespace is empty")).toBeVisible();

  const added = [
    ["..", "", HTML],
    [`${HTML}/é|?`, "a|b\\", '{"colour":"red"}'],
  ] as const;
  for (const [partition, clustering, value] of added) {
    await button(page, "Add record").click();
    await dialog.getByLabel("Partition key").fill(partition);
    await dialog.getByLabel("Clustering key").fill(clustering);
    await dialog.getByLabel("Value").fill(value);
    await confirm(page, "Add");
  }
  await expect(records).toContainText([HTML, `${HTML}/é|?`]);
  expect(await stored()).toEqual(added);

  await page.getByLabel("Value of the field").fill("red");
  await button(page, "Look up").click();
  await expect(records).toHaveText([/a\|b\\\{"colour":"red"\}/]);
  await button(page, "Edit").click();
  await dialog.getByLabel("Value").fill('{"colour":"blue"}');
  await confirm(page, "Save");
  await expect(page.getByText("No record matches the filter")).toBeVisible();

  await page.getByLabel("Partition key").fill("..");
  await button(page, "Filter").click();
  await button(page, "Delete").click();
  await confirm(page, "Delete");
  expect(await stored()).toEqual([[added[1][0], added[1][1], '{"colour":"blue"}']]);

  await button(page, "Drop namespace").click();
  await dialog.getByRole("textbox").fill("thing");
  await button(dialog, "Drop").click();
  await expect(dialog.getByRole("alert")).toContainText('not "things"');
  await dialog.getByRole("textbox").fill("things");
  await confirm(page, "Drop");
  await expect(stored()).rejects.toThrow("42P01");
});

test("records are paged, and bytes that are not text are shown as base64", async ({ page, cluster }) => {
  // The sample record of the demo.
  await cluster.call("DELETE", "/data/records/p1");
  await cluster.sql("INSERT INTO kv.records SELECT ('k' || g)::bytea, '', 'v' FROM generate_series(100, 154) g");
  await page.goto("/#/data?namespace=records");
  await expect(rowsOf(page, "Records")).toHaveCount(50);
  await button(page, "Next page").click();
  await expect(rowsOf(page, "Records")).toContainText(["k150", "k151", "k152", "k153", "k154"]);

  await cluster.sql(String.raw`INSERT INTO kv.records VALUES ('a', '', '\xfffefd')`);
  await button(page, "Previous page").click();
  await button(page, "Show as base64").click();
  await expect(rowsOf(page, "Records").first()).toContainText("__79");
  await button(rowsOf(page, "Records").first(), "Delete").click();
  await confirm(page, "Delete");
  expect(await cluster.sql("SELECT count(*) FROM kv.records")).toEqual([[55]]);
});
