import { type Page, test } from "@playwright/test";
import { Deployment } from "../support/deployment";
import { button, expect, link, runSql, watch } from "../support/fixtures";

const PASSWORD = "pässword of distdb";

async function signIn(page: Page, user: string, password: string): Promise<void> {
  // The form moves the focus when it sets the title. Text that is typed at that moment lands in the other field.
  await expect(page).toHaveTitle("Sign in · distdb");
  await page.getByLabel("User").fill(user);
  await page.getByLabel("Password").fill(password);
  await button(page, "Sign in").click();
}

test("a node with passwords needs a login, which decides what the console may do", async ({ page }) => {
  const node = await Deployment.start(1, PASSWORD);
  try {
    for (const sql of ["CREATE TABLE secrets (id int PRIMARY KEY)", "CREATE USER ann PASSWORD 'first'"])
      await node.sql(sql);
    const problems = await watch(page, node.consoleUrl);
    const account = page.getByRole("group", { name: "Account" });

    await test.step("a wrong password is refused, and the right one leads to the view that was asked for", async () => {
      await page.goto(`${node.consoleUrl}/#/sql`);
      await signIn(page, "ann", "wrong");
      await expect(page.getByRole("alert")).toContainText("28P01");
      await signIn(page, "ann", "first");
      await expect(account).toHaveText("ann");
      await page.reload();
      await runSql(page, "SELECT current_user");
      await expect(page.getByRole("gridcell")).toHaveText(["ann"]);
    });

    await test.step("what the user may not do is explained", async () => {
      await runSql(page, "SELECT * FROM secrets");
      await expect(page.getByRole("alert")).toContainText(/42501.*signed in as ann/s);
      await link(page, "Storage").click();
      await expect(page.getByRole("main")).toContainText("Only administrators can see");
      await page.goto(`${node.consoleUrl}/#/cluster`);
      await button(page, "Compact").click();
      await expect(page.getByRole("dialog")).toContainText("Only administrators can do this");
      await expect(button(page.getByRole("dialog"), "Compact")).toBeDisabled();
    });

    await test.step("a session that has ended leads back to the login", async () => {
      await node.sql("ALTER USER ann PASSWORD 'second'");
      await expect(page.getByText("Your session has ended")).toBeVisible();
      await expect(page.getByLabel("User")).toHaveValue("ann");
      await signIn(page, "distdb", PASSWORD);
      await expect(account).toHaveText("distdbAdministrator");
      await button(page, "Compact").click();
      await button(page.getByRole("dialog"), "Compact").click();
      await expect(page.getByRole("log")).toContainText("Compaction finished");
    });

    await test.step("no password is stored, and signing out ends the token", async () => {
      await link(page, "SQL").click();
      await runSql(page, "ALTER USER ann PASSWORD 'third'");
      await expect(page.getByRole("main")).toContainText("ALTER ROLE");
      const stored = await page.evaluate(() => JSON.stringify([localStorage, sessionStorage]));
      expect(stored).toContain("current_user");
      expect(stored).not.toMatch(/third|of distdb/);
      const headers = { Authorization: `Bearer ${await page.evaluate(() => sessionStorage.getItem("distdb.token"))}` };
      const status = async () => (await fetch(`${node.nodeUrl(1)}/nodes`, { headers })).status;
      expect(await status()).toBe(200);
      await button(page, "Sign out").click();
      await expect(button(page, "Sign in")).toBeVisible();
      expect(await status()).toBe(401);
    });
    expect(problems).toEqual([]);
  } finally {
    await node.stop();
  }
});
