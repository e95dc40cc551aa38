// The load tester's HTML reports. It lies beside the server's binary, and runs on an embedded node.

import { type Page, expect, test } from "@playwright/test";
import { execFile } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { promisify } from "node:util";

const SERVER = process.env.CONSOLE_TEST_BINARY ?? join(import.meta.dirname, "../../../../target/debug/distdb");
const RUN = "ycsb-a embedded:<i>node --cores 1 --memory 256MiB --cpus none --rows 100 --operations 200";
let folder = "";

test.beforeAll(async () => {
  folder = mkdtempSync(join(tmpdir(), "load-report-"));
  for (const line of [
    `${RUN} --clients 4 --json run.json --html run.html`,
    `${RUN} --clients 1,4,16 --html sweep.html`,
    "compare run.json run.json --html compare.html",
  ]) {
    await promisify(execFile)(resolve(SERVER, "../loadtest"), line.split(" "), { cwd: folder });
  }
});

test.afterAll(() => rmSync(folder, { recursive: true, force: true }));

/** Every page begins with a table, fits the window, and shows the target's name as text. */
async function open(page: Page, file: string): Promise<void> {
  await page.setContent(readFileSync(join(folder, file), "utf8"));
  await expect(page.getByRole("table").first()).toBeInViewport({ ratio: 0.99 });
  await expect(page.locator("i")).toHaveCount(0);
  expect(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth)).toBe(true);
}

const percentileLines = (page: Page) => page.getByRole("img", { name: "Latency by percentile" }).locator("polyline");

for (const width of [1280, 1920]) {
  test.describe(`a load report at ${width} pixels`, () => {
    test.use({ viewport: { width, height: 720 } });

    test("has the figures of a run on its first screen", async ({ page }) => {
      await open(page, "run.html");
      const result = page.getByRole("table", { name: "Result" });
      const saved = readFileSync(join(folder, "run.json"), "utf8");
      const { targets } = JSON.parse(saved) as { targets: [{ operations_per_s: number }] };
      expect(Number(await result.locator("td").nth(3).innerText())).toBeCloseTo(targets[0].operations_per_s, -1);
      await expect(result).toContainText("4 clients");
      await expect(page.getByRole("table", { name: "Latency" })).toBeInViewport({ ratio: 0.99 });
      await expect(page.locator("dd", { hasText: "distdb, in this process" })).toBeInViewport();
      await expect(percentileLines(page)).toHaveCount(2);
      await page.getByRole("img", { name: "Throughput", exact: true }).hover();
      await expect(page.locator(".read").first()).toContainText("embedded:<i>node: ");
    });

    test("labels the points of a sweep", async ({ page }) => {
      await open(page, "sweep.html");
      const labels = page.getByRole("img", { name: "p99 latency against throughput" }).locator("g text");
      await expect(labels).toHaveText(["1 client", "4 clients", "16 clients"]);
      await expect(percentileLines(page)).toHaveCount(3);
    });

    test("compares two runs in a table and by percentile", async ({ page }) => {
      await open(page, "compare.html");
      await expect(page.getByRole("row", { name: "operations/s" })).toContainText("+0.0");
      await expect(percentileLines(page)).toHaveCount(4);
    });
  });
}
