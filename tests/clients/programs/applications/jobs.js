// The connection and the producer's loop that the Node applications share. redis_programs.py describes the events.
const fs = require("node:fs");
const readline = require("node:readline");
const { setTimeout } = require("node:timers/promises");
const Redis = require("ioredis");

function logError(error) {
  console.error(String(error));
}

function connect(options = {}) {
  const client = new Redis({ host: "127.0.0.1", port: Number(process.env.PORT), maxRetriesPerRequest: null, ...options });
  return client.on("error", logError);
}

function report(event, value) {
  fs.appendFileSync("events", `${event} ${process.env.NAME} ${value}\n`);
}

async function produce(enqueue) {
  for await (const job of readline.createInterface({ input: process.stdin })) {
    try {
      await enqueue(job);
      report("enqueued", job);
    } catch (error) {
      logError(error);
      report("refused", job);
    }

    await setTimeout(process.env.PAUSE * 1000);
  }
}

module.exports = { connect, isWorker: process.argv[2] === "worker", logError, produce, report };
