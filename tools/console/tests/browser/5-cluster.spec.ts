import { HTML, button, card, confirm, expect, link, rowsOf, test } from "../support/fixtures";

test("the dashboard charts the statements that run", async ({ page, cluster }) => {
  await page.goto("/");
  await expect(async () => {
    await cluster.sql("SELECT 1");
    expect(await card(page, "SQL statements").textContent()).toMatch(/node1(0\.\d|[1-9])/);
    expect(await card(page, "SQL latency").textContent()).toMatch(/p99[\d.]+ [µm]?s/);
  }).toPass({ intervals: [200] });
});

test("cores show their busy time, and the charts have the time before the page was opened", async ({ page }) => {
  await page.goto("/");
  await expect(rowsOf(page, "Cores")).toContainText(Array<RegExp>(3).fill(/up\d+%/));
  await expect(rowsOf(page, "Nodes").first()).toContainText(/[\d.]+ [MG]iB[\d.]+ [MGT]iB/);
  await link(page, "Metrics").click();
  await expect(card(page, "Busy time by core")).toContainText(/node3\/0[\d.]+%/);
  await page.getByLabel("Range").selectOption("24 hours");
  await page.reload();
  await expect(page.getByText("A point covers 4 min")).toBeVisible();
  // Without waiting: these are from the first response.
  expect(await card(page, "Busy time by task class").textContent()).toMatch(/query[\d.]+%/);
  for (const title of ["Stalls", "Resident memory", "Free disk space", "Replication lag"])
    expect(await card(page, title).textContent()).toMatch(/node3\d/);
});

test("the overview's tiles fill their rows, and time labels fit into the charts", async ({ page }) => {
  await page.goto("/");
  await expect(page.locator(".stat")).toHaveCount(6);
  await expect(page.locator(".u-over").first()).toBeVisible();
  const tilesByRow = () =>
    page.locator(".stat").evaluateAll((tiles) => {
      const tops = tiles.map((tile) => tile.getBoundingClientRect().top);
      return [...new Set(tops)].map((top) => tops.filter((other) => other === top).length);
    });
  const spareRoom = (chart: Element) => {
    const context = document.createElement("canvas").getContext("2d");
    const plot = chart.querySelector(".u-over");
    if (!context || !plot) return -1;
    context.font = `11px ${getComputedStyle(chart).fontFamily}`;
    const margin = chart.getBoundingClientRect().right - plot.getBoundingClientRect().right;
    return margin - context.measureText("04:44:40").width / 2;
  };
  for (const width of [1024, 1280, 1366, 1920]) {
    await page.setViewportSize({ width, height: 768 });
    await expect.poll(tilesByRow).toEqual(width < 1280 ? [3, 3] : [6]);
    await expect.poll(() => page.locator(".chart").first().evaluate(spareRoom)).toBeGreaterThan(0);
  }
});

test("paused replication is not shown as healthy", async ({ page, cluster }) => {
  await page.goto("/");
  await cluster.call("POST", "/nodes/node3/replication", { paused: true });
  await expect(rowsOf(page, "Nodes").last()).toContainText("paused");
  await expect(page.locator(".serving-node")).toContainText("Degraded");
  await expect(page.locator(".notice.warn")).toContainText("paused");
  await cluster.call("POST", "/nodes/node3/replication", { paused: false });
  await expect(page.locator(".serving-node")).toContainText("Healthy");
});

test("the map shows load as heat, with hot keys; partitions are split and merged", async ({ page, cluster }) => {
  const lowers = async () =>
    (await cluster.sql("SELECT lower FROM system.partitions WHERE table_name = 'words' ORDER BY pid")).flat();
  await cluster.sql("CREATE TABLE words (word text PRIMARY KEY) PARTITION BY RANGE (word) WITH (bounds = '{g,m,s}')");
  await cluster.sql("INSERT INTO words VALUES ($1), ('house'), ('kite')", [HTML]);
  for (let read = 0; read < 30; read++) await cluster.sql("SELECT * FROM words WHERE word = $1", [HTML]);

  await page.goto("/#/partitions?table=words");
  const map = page.getByRole("listbox", { name: "Partitions" });
  await expect(map.getByRole("option")).toHaveClass([/heat-5/, /heat-[12]/, /heat-0/, /heat-0/]);
  await expect(map.locator(".leader")).toHaveCount(4);
  await expect(rowsOf(page, "Hot keys").first()).toContainText(HTML);
  await expect(rowsOf(page, "Busiest partitions").first()).toContainText("Partition 0 hot");

  await map.press("ArrowRight");
  await button(card(page, "Partition 1"), "Split").click();
  await page.getByLabel("Split key").fill("z");
  await button(page.getByRole("dialog"), "Split").click();
  await expect(page.getByRole("dialog").getByRole("alert")).toContainText("not within partition 1");
  await page.getByLabel("Split key").fill("j");
  await confirm(page, "Split");
  await expect(map.getByRole("option")).toHaveCount(5);
  expect(await lowers()).toEqual([null, "g", "j", "m", "s"]);

  await expect.poll(() => cluster.sql("SHOW JOBS")).toEqual([]);
  await map.getByRole("option", { name: "Partition 3" }).click();
  await button(page, "Merge with next").click();
  await confirm(page, "Merge");
  await expect.poll(lowers).toEqual([null, "g", "j", "m"]);

  for (const [action, verb, message] of [
    ["Split hot", "Split", "No partition needs a split"],
    ["Reset load counts", "Reset", "Load counts reset"],
    ["Merge cold", "Merge", /partitions/],
    ["Rebalance", "Rebalance", "rebalance"],
  ] as const) {
    await button(page, action).click();
    await confirm(page, verb);
    await expect(page.getByRole("log").locator("div").last()).toContainText(message);
  }
  await expect(card(page, "Hot keys")).toContainText("No hot keys");
});

test("a replica is moved to another node", async ({ page, cluster }) => {
  const replicas = async () =>
    (await cluster.sql("SELECT replicas FROM system.partitions WHERE table_name = 'lone'")).flat(2);
  await cluster.sql("CREATE TABLE lone (id int PRIMARY KEY) WITH (rf = 1, partitions = 1)");
  await page.goto("/#/partitions?table=lone");
  await expect(page.getByRole("listbox").locator(".absent")).toHaveCount(2);
  await button(page, "Move replica").click();
  const destination = await page.getByRole("dialog").locator("[name=dst]").inputValue();
  expect(await replicas()).not.toContain(destination);
  await confirm(page, "Move");
  await expect.poll(replicas).toEqual([destination]);
  await expect.poll(() => cluster.sql("SHOW JOBS")).toEqual([]);
  await link(page, "Finished jobs").click();
  await expect(rowsOf(page, "Events").first()).toContainText("job finished");
  await link(page, "Overview").click();
  await expect(page.getByRole("group", { name: "Live nodes" })).toContainText("Tolerates no node failure: lone");
  await cluster.sql("DROP TABLE lone");
});

test("the storage view follows a write from the log into an SSTable", async ({ page, cluster }) => {
  await cluster.call("POST", "/cluster/actions/compact");
  await cluster.sql("CREATE TABLE stored (key text PRIMARY KEY)");
  await cluster.sql("INSERT INTO stored VALUES ('<b class=injected>')");
  const shows = (text: string) =>
    // The follower may not have applied the write yet.
    expect(async () => {
      await button(page, "Refresh").click();
      await expect(page.getByRole("grid")).toContainText(text, { timeout: 2000 });
    }).toPass();
  // Tall enough that the grid renders every entry.
  await page.setViewportSize({ width: 1440, height: 3000 });
  await page.goto("/#/storage?node=node2&tab=wal");
  await shows("stored (<b class=injected>)");
  await link(page, "Memtable").click();
  await shows("stored (<b class=injected>)");
  await link(page, "SSTables").click();
  await button(page, "Compact").click();
  await confirm(page, "Compact");
  await expect(page.getByRole("list", { name: "Levels" })).toContainText(/\d+ files?, [\d.]+ K?i?B/);
  await link(page, "Memtable").click();
  await expect(page.getByRole("main")).not.toContainText("Loading");
  await expect(page.getByRole("main")).not.toContainText("stored (");
});
