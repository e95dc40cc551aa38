import { defineConfig } from "@playwright/test";
import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";

const folders = (process.env.PATH ?? "").split(delimiter);
const candidates = ["chromium", "chromium-browser", "google-chrome"].flatMap((name) =>
  folders.map((folder) => join(folder, name)),
);

export default defineConfig({
  outputDir: "../test-results",
  reporter: [["list"], ["./support/summary.ts"]],
  forbidOnly: true,
  // A binary without the console would otherwise use up the time limit of every test.
  maxFailures: 5,
  // The browser tests share one cluster, and the last file kills a node of it.
  workers: 1,
  // These limits only end a test that hangs. They are long because a loaded machine is not a failure.
  timeout: 120_000,
  expect: { timeout: 40_000 },
  use: {
    viewport: { width: 1440, height: 900 },
    actionTimeout: 40_000,
    screenshot: "only-on-failure",
    launchOptions: {
      executablePath: process.env.CHROMIUM ?? candidates.find((path) => existsSync(path)),
      args: ["--disable-gpu", "--disable-quic"],
    },
  },
  projects: [
    { name: "unit", testDir: "unit" },
    { name: "browser", testDir: "browser" },
  ],
});
