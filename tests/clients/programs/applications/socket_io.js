// A socket.io server with the Redis adapter. A producer broadcasts, and each worker has one client that receives.
const http = require("node:http");
const { createAdapter } = require("@socket.io/redis-adapter");
const { Server } = require("socket.io");
const { io } = require("socket.io-client");
const { connect, isWorker, produce, report } = require("./jobs");

const listener = http.createServer();
const server = new Server(listener, { adapter: createAdapter(connect(), connect()) });
server.on("connection", (socket) => socket.join("room"));

if (isWorker) {
  listener.listen(0, "127.0.0.1", () => {
    io(`http://127.0.0.1:${listener.address().port}`).on("job", (job) => report("done", job));
  });
} else {
  produce(async (job) => {
    // This call waits for as many answers as PUBSUB NUMSUB counts servers.
    if (job.startsWith("awaited")) report("sockets", (await server.in("room").fetchSockets()).length);
    server.to("room").emit("job", job);
  });
}
