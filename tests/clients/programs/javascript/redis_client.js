// Uses ioredis as an application would. Arguments: standalone or cluster, and the brokers' addresses.
const assert = require("node:assert/strict");
const Redis = require("ioredis");

async function main([mode, ...addresses]) {
  const isCluster = mode === "cluster";
  const client = isCluster ? new Redis.Cluster(addresses) : new Redis(addresses[0]);
  assert.equal(await client.set("js:text", "value", "EX", 100), "OK");
  assert.deepEqual(await client.getBuffer("js:text"), Buffer.from("value"));
  await client.hset("js:hash", { a: 1, b: 2 });
  assert.deepEqual({ ...(await client.hgetall("js:hash")) }, { a: "1", b: "2" });
  await client.zadd("js:board", 2.5, "ann", 1, "bob");
  assert.equal(await client.zrevrank("js:board", "ann"), 0);
  const results = await client.multi().rpush("{js}a", "x").lmove("{js}a", "{js}b", "LEFT", "LEFT").exec();
  assert.deepEqual(results, [[null, 1], [null, "x"]]);
  await assert.rejects(client.incr("js:hash"), /WRONGTYPE/);
  await Promise.all(Array.from({ length: 500 }, (_, number) => client.set(`js:many:${number}`, number)));
  let found = 0;
  for (const node of isCluster ? client.nodes("master") : [client]) {
    for await (const keys of node.scanStream({ match: "js:many:*" })) found += keys.length;
  }
  assert.equal(found, 500);
  await client.quit();
  console.log("passed");
}

main(process.argv.slice(2)).catch((error) => {
  console.error(error);
  process.exit(1);
});
