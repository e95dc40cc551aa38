import { button, expect, link, test } from "../support/fixtures";
import { tour } from "../support/tour";

test("every view opens by its address", async ({ page, cluster }) => {
  await tour(page, cluster.consoleUrl, 3);
  await page.goto("/#/nowhere");
  await expect(page.getByText("There is no such view")).toBeVisible();
  await page.goto("/#/schema?table=missing%ff");
  await expect(page.getByText("There is no table")).toBeVisible();
  await page.goto("/#/data?db=missing");
  await expect(page.getByRole("alert")).toContainText('"missing" does not exist');
});

test("the keyboard moves between views, and the theme follows the system until one is chosen", async ({ page }) => {
  await page.emulateMedia({ colorScheme: "dark" });
  await page.goto("/");
  await expect(page.locator("html")).toHaveAttribute("data-theme", "dark");
  await expect(page).toHaveTitle("Overview · distdb");
  await page.keyboard.type("gs");
  await expect(link(page, "Schema")).toHaveAttribute("aria-current", "page");
  await page.keyboard.press("?");
  await expect(page.getByRole("dialog")).toContainText("Go to Storage");
  await page.keyboard.press("Escape");
  await expect(page.locator("dialog")).toHaveCount(0);
  await expect(page.getByRole("searchbox")).toBeVisible();
  await page.keyboard.type("/gd");
  await expect(page.getByRole("searchbox")).toHaveValue("gd");
  await expect(page.getByText("No name matches.")).toBeVisible();
  await page.goBack();
  await expect(page.getByRole("heading", { level: 1 })).toHaveText("Overview");

  await button(page, "Light theme").click();
  await page.reload();
  await expect(page.locator("html")).toHaveAttribute("data-theme", "light");
});

test("control: the watch of every test notices what it is there for", async ({ page, cluster, problems }) => {
  await page.goto("/");
  await page.evaluate(() => {
    document.head.append(Object.assign(document.createElement("style"), { textContent: "p { color: red }" }));
    document.body.append(Object.assign(document.createElement("b"), { className: "injected" }));
    setTimeout(() => {
      throw new Error("uncaught");
    });
  });
  const kinds = () => [...new Set(problems.map((problem) => problem.split(":")[0]))].sort();
  await expect.poll(kinds).toEqual(["error", "markup", "policy"]);
  await page.goto(`${cluster.nodeUrl(2)}/health`);
  expect(kinds()).toContain("foreign");
  await page.close();
  problems.length = 0;
});
