import type { Page } from "@playwright/test";
import { button, card, enterSql, expect, rowsOf } from "./fixtures";

/** Opens every view by its address and waits for its content. The database needs a table `places` with rows. */
export async function tour(page: Page, url: string, nodes: number): Promise<void> {
  const visit = async (address: string, heading: string) => {
    await page.goto(`${url}/#/${address}`);
    await expect(page.getByRole("heading", { level: 1 })).toHaveText(heading);
  };
  const finish = () => expect(page.getByRole("alert")).toHaveCount(0);

  await visit("", "Overview");
  await expect(page.getByRole("group", { name: "Live nodes" })).toContainText(`${nodes} of ${nodes}`);
  await expect(rowsOf(page, "Nodes")).toHaveCount(nodes);
  await expect(card(page, "Jobs")).not.toContainText("Loading");
  await finish();

  await visit("metrics?node=node1", "Metrics");
  await expect(card(page, "Resident memory")).toContainText(/node1[\d.]+ [KM]?i?B/);

  await visit("events", "Events");
  await expect(rowsOf(page, "Events").filter({ hasText: "node started" })).toHaveCount(nodes);

  await visit("partitions?table=places", "Partitions");
  await expect(rowsOf(page, "Replicas")).toHaveCount(nodes);
  await finish();

  await visit("replication", "Replication");
  await expect(rowsOf(page, "Nodes")).toHaveText(Array<RegExp>(nodes).fill(/running/));
  await expect(page.getByRole("main")).not.toContainText("Loading");
  await finish();

  await visit("replication?schema=kv&table=records", "Replication");
  await expect(page.getByRole("note", { name: "Guarantee" })).toContainText("lose");
  await expect(page.getByRole("main")).not.toContainText("Loading");
  await finish();

  await visit(`storage?node=node${nodes}&tab=wal`, "Storage");
  await expect(page.getByRole("grid")).toContainText("position");

  await visit("sql", "SQL");
  await enterSql(page, "SELECT count(*) FROM places");
  await button(page, "Explain analyze").click();
  await expect(rowsOf(page, "By node").first()).toContainText("node");

  await visit("activity", "Activity");
  await expect(rowsOf(page, "Statements").first()).toBeVisible();
  await finish();

  await visit("schema?table=places", "public.places");
  await expect(rowsOf(page, "Indexes")).toContainText(["places_pkey"]);
  await finish();

  await visit("data?table=places", "public.places");
  await expect(rowsOf(page, "Rows").first()).toBeVisible();

  await visit("data?namespace=records", "records");
  await expect(page.getByRole("main")).not.toContainText("Loading");
  await finish();
}
