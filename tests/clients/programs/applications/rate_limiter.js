// rate-limiter-flexible. Each job consumes one of the POINTS that all processes share.
const { RateLimiterRedis, RateLimiterRes } = require("rate-limiter-flexible");
const { connect, produce, report } = require("./jobs");

const limiter = new RateLimiterRedis({ storeClient: connect(), points: Number(process.env.POINTS), duration: 3600 });

produce(async () => {
  try {
    report("allowed", (await limiter.consume("user")).consumedPoints);
  } catch (rejection) {
    if (!(rejection instanceof RateLimiterRes)) throw rejection;
    report("limited", rejection.consumedPoints);
  }
});
