const assert = require("node:assert");
const { PgBoss } = require("pg-boss");

async function main() {
  const boss = new PgBoss(process.argv[2]);
  await boss.start();
  await boss.createQueue("mail");
  const sent = Array.from({ length: 40 }, (_, number) => number);
  for (const number of sent) await boss.send("mail", { number });
  const done = [];
  const work = async () => {
    for (let jobs; (jobs = await boss.fetch("mail")).length > 0; ) {
      await boss.complete("mail", jobs[0].id);
      done.push(jobs[0].data.number);
    }
  };
  await Promise.all([work(), work(), work(), work()]);
  done.sort((a, b) => a - b);
  assert.deepStrictEqual(done, sent);
  await boss.supervise();
  await boss.stop();
}

main().catch((error) => {
  console.error(error, `SQLSTATE ${error.code}`);
  process.exit(1);
});
