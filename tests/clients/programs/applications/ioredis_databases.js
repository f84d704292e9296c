// ioredis with `db: 1`. Each job writes one key to databases 0 and 1, and then flushes database 1.
const assert = require("node:assert/strict");
const { connect, produce, report } = require("./jobs");

const kept = connect();
const flushed = connect({ db: 1 });

produce(async (job) => {
  await kept.set(job, "kept");
  await flushed.set(job, "flushed");
  assert.equal(await flushed.get(job), "flushed");

  await flushed.flushdb();
  assert.equal(await flushed.dbsize(), 0);
  report("done", job);
});
