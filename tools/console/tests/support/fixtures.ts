import { type Locator, type Page, test as base, expect } from "@playwright/test";
import { Deployment } from "./deployment";

export { expect };

/** Becomes an element, and runs a script, wherever the console would take text for markup. */
export const HTML = `<img src=x onerror="alert(1)"><b class=injected>`;

/** Records what must never happen: a violation of the page's policy, a request to another origin, an uncaught error. */
export async function watch(page: Page, origin: string): Promise<string[]> {
  const problems: string[] = [];
  await page.exposeFunction("reportProblem", (problem: string) => problems.push(problem));
  await page.addInitScript(() => {
    const { reportProblem } = window as unknown as { reportProblem: (problem: string) => void };
    addEventListener("securitypolicyviolation", (event) => reportProblem(`policy: ${event.effectiveDirective}`));
    new MutationObserver(() => {
      if (document.querySelector(".injected")) reportProblem("markup: stored text became an element");
    }).observe(document, { childList: true, subtree: true });
  });
  page.on("pageerror", (error) => problems.push(`error: ${error.message}`));
  page.on("request", (request) => {
    if (new URL(request.url()).origin !== origin) problems.push(`foreign: ${request.url()}`);
  });
  return problems;
}

export const test = base.extend<{ problems: string[] }, { cluster: Deployment }>({
  cluster: [
    // eslint-disable-next-line no-empty-pattern -- Playwright reads a fixture's dependencies from this pattern.
    async ({}, use) => {
      const cluster = await Deployment.start(3);
      await use(cluster);
      await cluster.stop();
    },
    { scope: "worker", timeout: 120_000 },
  ],
  baseURL: ({ cluster }, use) => use(cluster.consoleUrl),
  problems: [
    async ({ page, cluster }, use) => {
      const problems = await watch(page, cluster.consoleUrl);
      await use(problems);
      expect(problems).toEqual([]);
    },
    { auto: true },
  ],
});

export const button = (scope: Page | Locator, name: string) => scope.getByRole("button", { name, exact: true });
export const link = (scope: Page | Locator, name: string) => scope.getByRole("link", { name, exact: true });
export const card = (page: Page, name: string) => page.getByRole("region", { name, exact: true });
export const rowsOf = (page: Page, table: string) =>
  page.getByRole("table", { name: table, exact: true }).locator("tbody tr");

/** Confirms the open dialog and waits until its action has succeeded. */
export async function confirm(page: Page, verb: string): Promise<void> {
  await button(page.getByRole("dialog"), verb).click();
  await expect(page.locator("dialog")).toHaveCount(0);
}

export async function enterSql(page: Page, sql: string): Promise<void> {
  await page.getByRole("textbox", { name: "SQL" }).press("ControlOrMeta+a");
  await page.keyboard.insertText(sql);
}

export async function runSql(page: Page, sql: string): Promise<void> {
  await enterSql(page, sql);
  await page.keyboard.press("ControlOrMeta+Enter");
}
