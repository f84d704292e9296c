// BullMQ, which uses Lua with cmsgpack and cjson, BZPOPMIN, and a stream of events.
const assert = require("node:assert/strict");
const fs = require("node:fs");
const { Queue, QueueEvents, Worker } = require("bullmq");
const { connect, isWorker, logError, produce, report } = require("./jobs");

async function perform({ name }) {
  if (name.startsWith("stuck") && fs.existsSync("trap")) {
    fs.unlinkSync("trap");
    report("stuck", name);
    await new Promise(() => {});
  }

  report("done", name);
  return name.toUpperCase();
}

if (isWorker) {
  new Worker("jobs", perform, { connection: connect(), lockDuration: 4000, stalledInterval: 1000 }).on("error", logError);
} else {
  const queue = new Queue("jobs", { connection: connect() }).on("error", logError);
  const events = new QueueEvents("jobs", { connection: connect() }).on("error", logError);

  produce(async (name) => {
    const isAwaited = name.startsWith("awaited");
    const job = await queue.add(name, {}, { delay: isAwaited ? 100 : 0 });
    if (isAwaited) assert.equal(await job.waitUntilFinished(events, 30_000), name.toUpperCase());
  });
}
