// Pausing a node stands in for a network partition: it and the others go on writing, each without the other's writes.
import type { Page } from "@playwright/test";
import type { Deployment } from "../support/deployment";
import { HTML, button, card, confirm, expect, link, rowsOf, test } from "../support/fixtures";

const NODES = ["node1", "node2", "node3"];
const guarantee = (page: Page) => page.getByRole("note", { name: "Guarantee" });
const pause = (cluster: Deployment, node: string, paused = true) =>
  cluster.call("POST", `/nodes/${node}/replication`, { paused });
const numberOf = (node: string) => NODES.indexOf(node) + 1;

async function togglePause(page: Page, node: string, verb: "Pause" | "Resume"): Promise<void> {
  const row = rowsOf(page, "Nodes").filter({ hasText: node });
  await button(row, verb).click();
  await confirm(page, verb);
  await expect(row).toContainText(verb === "Pause" ? "paused" : "running");
}

async function createNamespace(page: Page, name: string, options: Record<string, string>): Promise<void> {
  await page.goto("/#/data");
  await button(page, "New namespace").click();
  const dialog = page.getByRole("dialog");
  await dialog.getByLabel("Name").fill(name);
  for (const [label, value] of Object.entries(options))
    await dialog.getByLabel(label, { exact: true }).selectOption(value);
}

test.afterEach(async ({ cluster }) => {
  for (const node of NODES) await pause(cluster, node, false);
});

test("a paused node falls behind, which the graph, the hints and the fingerprints show", async ({ page, cluster }) => {
  await cluster.sql(
    "CREATE TABLE pairs (id int PRIMARY KEY) WITH (replication = 'multi', rf = 2, partitions = 1, sloppy = true, read_quorum = 'one', topology = 'ring')",
  );
  const [[[writer, paused]]] = (await cluster.sql(
    "SELECT replicas FROM system.partitions WHERE table_name = 'pairs'",
  )) as [[[string, string]]];
  const insert = (id: number) =>
    cluster.call("POST", "/sql", { sql: `INSERT INTO pairs VALUES (${id})` }, numberOf(writer));
  await insert(1);

  await page.goto("/#/replication");
  await expect(rowsOf(page, "Tables").filter({ hasText: "public.places" })).toContainText("RaftNo acknowledged write");
  await link(page, "public.pairs").click();
  await expect(guarantee(page)).toContainText(/Multi-leader.*all but the latest are lost.*2 nodes.*stale/);
  const links = rowsOf(page, "Links");
  await expect(links.filter({ hasNotText: "not in the topology" })).toHaveText([
    /^node1node2/,
    /^node2node3/,
    /^node3node1/,
  ]);
  await expect(links.filter({ hasText: writer + paused })).toHaveText(/\D1$/);
  await expect(card(page, "Topology").locator(".graph-node.absent")).toHaveCount(1);

  await togglePause(page, paused, "Pause");
  await insert(2);
  await expect(rowsOf(page, "Replicas").filter({ hasText: paused })).toContainText("peerbehind1");
  await expect(rowsOf(page, "Pending hints")).toHaveText([new RegExp(`^node\\d${paused}\\d+1$`)]);
  await button(page, "Anti-entropy").click();
  await page.getByLabel("If replicas differ").selectOption("Only compare");
  await confirm(page, "Run");
  await expect(rowsOf(page, "Fingerprints")).toHaveText([/different[0-9a-f]{32}$/]);
  await button(page, "Anti-entropy").click();
  await confirm(page, "Run");
  await expect(card(page, "Fingerprints")).toContainText("Converged at the last run");
  await expect(rowsOf(page, "Fingerprints")).toHaveText([/equal([0-9a-f]{16})\1$/]);

  await togglePause(page, paused, "Resume");
  await expect(card(page, "Pending hints")).toContainText("No hints are pending");
  await link(page, "Partition map").click();
  await expect(page.getByRole("listbox").locator(".peer")).toHaveCount(2);
});

test("a failover lists what it has lost, until that is deleted", async ({ page, cluster }) => {
  await cluster.sql("CREATE TABLE orders (id text PRIMARY KEY, note text) WITH (replication = 'leader')");
  await cluster.sql("INSERT INTO orders VALUES ('kept', 'replicated')");
  await page.goto("/#/replication?table=orders");
  await expect(guarantee(page)).toContainText("Leader-followerA failover can lose");
  await expect(rowsOf(page, "Replicas")).toContainText(["ok", "ok", "ok"]);
  await expect(card(page, "Divergent rows")).toContainText("No divergent rows");
  const [[old]] = (await cluster.sql("SELECT owner FROM system.partitions WHERE table_name = 'orders'")) as [[string]];
  const successor = old === "node1" ? "node2" : "node1";

  await togglePause(page, old, "Pause");
  const lost = { sql: "INSERT INTO orders VALUES ($1, $1), ('b', NULL), ('c', NULL)", params: [HTML] };
  await cluster.call("POST", "/sql", lost, numberOf(old));
  await button(page, "Fail over").click();
  await page.getByLabel("New leader").selectOption(successor);
  await confirm(page, "Fail over");
  await expect(rowsOf(page, "Replicas").filter({ hasText: "leader" })).toHaveText([new RegExp(successor)]);
  await togglePause(page, old, "Resume");

  const rows = rowsOf(page, "Divergent rows");
  await expect(rows).toHaveCount(3);
  await button(rows.filter({ hasText: "injected" }), "Show").click();
  await expect(page.getByRole("dialog")).toContainText(`"note": ${JSON.stringify(HTML)}`);
  await page.keyboard.press("Escape");
  await button(rows.filter({ hasText: "injected" }), "Delete").click();
  await confirm(page, "Delete");
  await expect(rows).toHaveCount(2);
  await button(page, "Delete these 2").click();
  await confirm(page, "Delete");
  expect(await cluster.sql("SELECT count(*) FROM system.divergent_ops")).toEqual([[0]]);
  await link(page, "Data").click();
  await expect(button(page, "New namespace")).toBeVisible();
  await link(page, "orders").click();
  await expect(rowsOf(page, "Rows")).toHaveText(["keptreplicated"]);

  await createNamespace(page, "safe", { Replication: "leader", "Synchronous followers": "1" });
  await confirm(page, "Create");
  await expect(guarantee(page)).toContainText("only a forced failover");
});

test("the siblings of a record are resolved, but not one that came later", async ({ page, cluster }) => {
  const dialog = page.getByRole("dialog");
  await createNamespace(page, "carts", { Replication: "multi", "Concurrent writes": "vector", Topology: "custom" });
  await expect(guarantee(page).last()).toContainText("kept as siblings");
  await dialog.getByLabel("Graph").fill('{"node1":["node2"],"node2":["node3"],"node3":["node1","node2"]}');
  await confirm(page, "Create");
  // Otherwise the first load could show the siblings, and the refresh a later state.
  await expect(page.getByRole("heading", { level: 1 })).toHaveText("carts");
  await expect(page.getByText("This namespace is empty")).toBeVisible();
  const path = "/data/records/ann?namespace=carts";
  const write = (value: string, node: number) => cluster.call("PUT", path, { value }, node);
  const stored = async () =>
    (await cluster.call<{ versions: { value: string }[] }>("GET", path)).versions.map(({ value }) => value);
  await write(`milk\r\n${HTML}`, 2);
  await write("eggs", 3);

  await button(page, "Refresh").click();
  await expect(rowsOf(page, "Records")).toContainText(["eggs 2 siblings"]);
  await button(page, "Resolve").click();
  await expect(dialog.locator(".choice")).toContainText([/node3.*eggs/, HTML, "merged"]);
  await write("tea", 2);
  await dialog.getByLabel("Keep version 2").check();
  await confirm(page, "Resolve");
  expect((await stored()).sort()).toEqual([`milk\r\n${HTML}`, "tea"]);

  await expect(rowsOf(page, "Records")).toContainText([/milk.*2 siblings/s]);
  await button(page, "Resolve").click();
  await dialog.getByLabel("Write a merged value").check();
  await dialog.getByLabel("Value", { exact: true }).fill("milk and tea");
  await confirm(page, "Resolve");
  await button(page, "Edit").click();
  await dialog.getByLabel("Value").fill("coffee");
  await confirm(page, "Save");
  expect(await stored()).toEqual(["coffee"]);

  await link(page, "Show replicas").click();
  await expect(rowsOf(page, "Links").filter({ hasNotText: "not in the topology" })).toHaveCount(4);
});

test("the siblings of a row are found and resolved", async ({ page, cluster }) => {
  await cluster.sql(
    "CREATE TABLE drafts (id int PRIMARY KEY, body text, tags text[], doc jsonb, n bigint) WITH (replication = 'multi', conflict = 'vector')",
  );
  await cluster.sql("INSERT INTO drafts (id) VALUES (1), (2), (3)");
  const stored = (id: number) =>
    cluster.sql("SELECT body, tags, doc::text, n::text, _siblings FROM drafts WHERE id = $1", [id]);
  for (const id of [1, 2]) {
    const [[context]] = (await cluster.sql("SELECT _context FROM drafts WHERE id = $1", [id])) as [[string]];
    const update = "UPDATE drafts SET body = $1, tags = $2, doc = $3, n = $4, _context = $5 WHERE id = $6";
    await cluster.sql(update, [HTML, String.raw`{"a\"\\,",NULL,"NULL"}`, '"text"', "9007199254740993", context, id]);
    await cluster.sql(update, ["newer", null, null, 2, context, id]);
  }

  const dialog = page.getByRole("dialog");
  await page.goto("/#/replication?table=drafts");
  await link(page, "Rows with siblings").click();
  await expect(rowsOf(page, "Rows")).toContainText(["2 siblings", "2 siblings"]);
  await button(rowsOf(page, "Rows").first(), "Resolve").click();
  await dialog.getByLabel("Keep version 2").check();
  await confirm(page, "Resolve");
  expect(await stored(1)).toEqual([[HTML, ['a"\\,', null, "NULL"], '"text"', "9007199254740993", 1]]);

  await expect(rowsOf(page, "Rows")).toHaveCount(1);
  await button(page, "Resolve").click();
  await dialog.getByLabel("Write a merged value").check();
  await dialog.getByRole("textbox", { name: "body" }).fill("both");
  await confirm(page, "Resolve");
  await expect(page.getByText("No row matches the filter")).toBeVisible();
  expect(await stored(2)).toEqual([["both", null, null, "2", 1]]);
});

test("counters and sets take their operations, in records and in columns", async ({ page, cluster }) => {
  const dialog = page.getByRole("dialog");
  const operate = async (name: string, operation: string, operand: string) => {
    await dialog.getByLabel(`Operation on ${name}`).selectOption(operation);
    await dialog.getByLabel(new RegExp(`^(Amount|Element) for ${name}$`)).fill(operand);
  };
  for (const [type, first, second, shown] of [
    ["pncounter", ["Increase", "9007199254740995"], ["Decrease", "2"], "9007199254740993"],
    ["orset", ["Add", HTML], ["Add", "é"], JSON.stringify([HTML, "é"])],
  ] as const) {
    await createNamespace(page, type, { Replication: "multi", Values: type });
    await confirm(page, "Create");
    await expect(page.getByRole("heading", { level: 1 })).toHaveText(type);
    await button(page, "Add record").click();
    await dialog.getByLabel("Partition key").fill("..");
    await operate("value", first[0], first[1]);
    await confirm(page, "Add");
    await button(page, "Edit").click();
    await operate("value", second[0], second[1]);
    await confirm(page, "Update");
    await expect(rowsOf(page, "Records").locator("td:nth-child(3)")).toHaveText([shown]);
  }

  await cluster.sql(
    `CREATE TABLE pages (url text PRIMARY KEY, title text, "the views" gcounter, tags orset, plain bigint) WITH (replication = 'multi')`,
  );
  await cluster.sql("INSERT INTO pages VALUES ('/', 'Home', 5, '{a,b}', 1)");
  await page.goto("/#/schema?table=pages");
  await expect(rowsOf(page, "Columns")).toContainText(["text", "text", "gcounter", "orset", "bigint"]);
  await link(page, "Browse rows").click();
  await button(page, "Edit").click();
  await operate("the views", "Increase", "2");
  await operate("tags", "Remove", "a");
  await dialog.getByRole("textbox", { name: "plain" }).fill("9");
  await cluster.sql(`UPDATE pages SET "the views" = "the views" + 10`);
  await confirm(page, "Save");
  await expect(rowsOf(page, "Rows")).toHaveText(["/Home17{b}9"]);
});

test("a slot is listed with its lag until it is dropped", async ({ page, cluster }) => {
  await cluster.sql("SELECT slot_name FROM pg_create_logical_replication_slot('feed', 'pgoutput')");
  await page.goto("/#/replication");
  await expect(rowsOf(page, "Slots").filter({ hasText: "feed" })).toContainText(/inactive.*\d (s|min)/);
  await cluster.sql("SELECT pg_drop_replication_slot('feed')");
  await page.reload();
  await expect(card(page, "Slots")).toContainText("There are no slots");
});
