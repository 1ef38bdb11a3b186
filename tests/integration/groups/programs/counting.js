// Increments the given keys in turn through a cluster client, and prints each that succeeds, until it is killed.
const [kind, portList, ...keys] = process.argv.slice(2);
const nodes = portList.split(",").map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

async function open() {
  if (kind === "ioredis") {
    const { Cluster } = require("ioredis");
    return new Cluster(nodes, { redisOptions: { socketTimeout: 1000 } }).on("error", () => {});
  }
  const client = require("redis").createCluster({
    rootNodes: nodes.map((socket) => ({ socket })),
    defaults: { socket: { socketTimeout: 1000, reconnectStrategy: () => 100 }, pingInterval: 300 },
  });
  await client.on("error", () => {}).connect();
  return client;
}

async function count(client, key) {
  for (;;) {
    try {
      console.log(key, await Promise.race([client.incr(key), pause(2000).then(() => "waits")]));
    } catch (error) {
      console.error(String(error));
    }
    await pause(50);
  }
}

open().then((client) => keys.forEach((key) => count(client, key)));
