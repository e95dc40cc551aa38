// A bank on TypeORM. Its first migration is generated from the entities, as `typeorm migration:generate` does.
const assert = require("node:assert/strict");
const { DataSource, EntitySchema, TableColumn, TableIndex } = require("typeorm");

const Owner = new EntitySchema({
  name: "Owner",
  columns: {
    id: { type: "uuid", primary: true, generated: "uuid" },
    email: { type: "varchar", length: 100, unique: true },
    profile: { type: "jsonb", default: {} },
    created: { type: "timestamptz", createDate: true },
  },
  relations: { accounts: { type: "one-to-many", target: "Account", inverseSide: "owner", cascade: true } },
});

const Account = new EntitySchema({
  name: "Account",
  columns: {
    id: { type: "int", primary: true, generated: true },
    kind: { type: "enum", enum: ["current", "savings"], default: "current" },
    balance: { type: "numeric", precision: 12, scale: 2, comment: "In euros" },
  },
  relations: { owner: { type: "many-to-one", target: "Owner", onDelete: "CASCADE", nullable: false } },
  checks: [{ expression: '"balance" >= 0' }],
  indices: [{ columns: ["kind", "balance"] }],
});

const options = { type: "postgres", database: process.env.PGDATABASE, entities: [Owner, Account] };

async function generatedChanges() {
  const source = await new DataSource(options).initialize();
  const changes = await source.driver.createSchemaBuilder().log();
  await source.destroy();
  return changes;
}

function migrationsFor(changes) {
  class Create1700000000001 {
    async up(runner) {
      for (const { query, parameters } of changes.upQueries) await runner.query(query, parameters);
    }
    async down(runner) {
      for (const { query, parameters } of [...changes.downQueries].reverse()) await runner.query(query, parameters);
    }
  }
  class Notes1700000000002 {
    async up(runner) {
      await runner.addColumn("account", new TableColumn({ name: "note", type: "text", default: "''" }));
      await runner.renameColumn("account", "note", "remark");
      await runner.createIndex("account", new TableIndex({ name: "remarks", columnNames: ["remark"], where: "remark <> ''" }));
    }
    async down(runner) {
      await runner.dropIndex("account", "remarks");
      await runner.dropColumn("account", "remark");
    }
  }
  return [Create1700000000001, Notes1700000000002];
}

function transfer(source, from, to, amount) {
  return source.transaction("READ COMMITTED", async (manager) => {
    const accounts = manager.getRepository(Account);
    await accounts.find({ order: { id: "ASC" }, lock: { mode: "pessimistic_write" } });
    await accounts.increment({ id: to }, "balance", amount);
    await accounts.decrement({ id: from }, "balance", amount);
  });
}

async function main() {
  const source = await new DataSource({ ...options, migrations: migrationsFor(await generatedChanges()) }).initialize();
  assert.equal((await source.runMigrations()).length, 2);
  const owners = source.getRepository(Owner);
  const accounts = source.getRepository(Account);
  const ann = await owners.save({
    email: "ann@example.org",
    profile: { city: "Oslo" },
    accounts: [{ balance: 100 }, { balance: 0, kind: "savings" }],
  });
  const [current, savings] = ann.accounts.map((account) => account.id);
  await Promise.all(Array.from({ length: 8 }, () => transfer(source, current, savings, 10)));
  await assert.rejects(transfer(source, current, savings, 50), { code: "23514" });
  await assert.rejects(owners.insert({ email: ann.email }), { code: "23505" });
  await owners.upsert({ email: ann.email, profile: { city: "Bergen" } }, ["email"]);
  const [found, count] = await owners
    .createQueryBuilder("owner")
    .leftJoinAndSelect("owner.accounts", "account")
    .where("owner.profile @> :profile", { profile: { city: "Bergen" } })
    .take(5)
    .getManyAndCount();
  assert.equal(count, 1);
  assert.deepEqual(found[0].accounts.map(({ kind, balance }) => `${kind} ${balance}`).sort(), ["current 20.00", "savings 80.00"]);
  await owners.delete(ann.id);
  assert.equal(await accounts.count(), 0);

  await source.undoLastMigration();
  assert.deepEqual((await generatedChanges()).upQueries, [], "reflection must find the schema of the entities");
  await source.undoLastMigration();
  assert.equal(await source.createQueryRunner().hasTable("account"), false);
  await source.destroy();
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
