// The last file that uses the shared cluster: it leaves it with only its first node.
import { Deployment } from "../support/deployment";
import { button, confirm, expect, link, rowsOf, runSql, test, watch } from "../support/fixtures";
import { tour } from "../support/tour";

test.beforeAll(async ({ cluster }) => {
  await cluster.sql(
    "CREATE TABLE IF NOT EXISTS visits (id int PRIMARY KEY, total gcounter) WITH (replication = 'multi', write_quorum = 'one', read_quorum = 'one')",
  );
  await cluster.sql("SET distdb.write_quorum = 'all'; INSERT INTO visits VALUES (1, 40) ON CONFLICT DO NOTHING");
});

test("a killed node shows on the dashboard and the map, and SQL goes on", async ({ page, cluster }) => {
  await page.goto("/");
  const liveNodes = page.getByRole("group", { name: "Live nodes" });
  await expect(liveNodes).toContainText("3 of 3");
  await cluster.kill(3);
  await expect(liveNodes).toContainText("2 of 3Tolerates no node failure");
  await expect(rowsOf(page, "Nodes")).toContainText(["node1up", "node2up", "node3unreachable"]);
  await expect(rowsOf(page, "Cores").last()).toContainText("node3/0unreachable");
  await expect(page.getByText("node3 is unreachable")).toBeVisible();
  await expect(page.locator(".notice.warn")).toContainText(/tablets under-replicated\. Tables: /);
  await expect(page.locator(".serving-node")).toContainText("Degraded");
  await expect(page.getByRole("alert", { name: "Outage" })).toHaveCount(0);

  await page.goto("/#/partitions?table=places");
  await expect(rowsOf(page, "Replicas").last()).toContainText("unreachable");
  await expect(page.getByRole("listbox").getByRole("option").first().locator(".down")).toHaveCount(1);

  await page.goto("/#/storage?node=node3");
  await expect(page.getByRole("alert")).toContainText(["57P03"]);

  await link(page, "SQL").click();
  await runSql(page, "SELECT count(*) FROM places");
  await expect(async () => {
    // A statement can fail until every partition has a new leader.
    await button(page, "Run").click();
    await expect(page.getByRole("gridcell")).toHaveText(["1000"], { timeout: 5000 });
  }).toPass();
});

test("an outage is red, names its tables, has no leaders on the map and is logged", async ({ page, cluster }) => {
  await cluster.kill(2);
  await page.goto("/");
  const banner = page.getByRole("alert", { name: "Outage" });
  await expect(banner).toContainText(/Unavailable: [1-9]\d* of \d+ tablets\. Tables: .*places/);
  await expect(banner).not.toContainText("visits");
  await expect(page.locator(".serving-node:has(.dot.bad)")).toContainText("Unavailable");
  await expect(page.locator(".notice.bad")).toContainText(["node2"]);

  await page.goto("/#/partitions?table=places");
  await expect(rowsOf(page, "Replicas")).toContainText(["unavailable", "unreachable", "unreachable"]);
  await expect(page.getByRole("listbox").locator(".leader")).toHaveCount(0);

  await page.goto("/#/events?tab=problems&search=outage");
  await expect(rowsOf(page, "Events").first()).toContainText("criticaloutage began");
  await link(page, "Metrics").click();
  await expect(page.getByText("No history from node2, node3.")).toBeVisible();
});

test("on the last node of three, a multi-leader table is still shown and edited", async ({ page }) => {
  await page.goto("/#/data?table=visits");
  await button(page, "Edit").click();
  await page.getByLabel("Amount for total").fill("2");
  await confirm(page, "Save");
  await expect(rowsOf(page, "Rows")).toHaveText(["142"]);
  await link(page, "Show replicas").click();
  await expect(rowsOf(page, "Nodes")).toContainText(["node1running", "node2unreachable", "node3unreachable"]);
  await expect(page.locator(".graph-node.bad")).toHaveCount(2);
});

test("every view works on a single node, and the console says when that node is gone", async ({ context }) => {
  const node = await Deployment.start(1);
  try {
    await node.sql("CREATE TABLE places (id int PRIMARY KEY)");
    await node.sql("INSERT INTO places VALUES (1)");
    const page = await context.newPage();
    const problems = await watch(page, node.consoleUrl);
    await tour(page, node.consoleUrl, 1);
    await node.kill(1);
    await expect(page.getByText("Lost the connection to node1")).toBeVisible();
    await button(page, "Refresh").click();
    await expect(page.getByRole("main").getByRole("alert")).toContainText("The node does not answer");
    expect(problems).toEqual([]);
  } finally {
    await node.stop();
  }
});
