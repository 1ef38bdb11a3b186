// Finds the leader with Sentinel commands, writes to it and prints its id, until killed.
const Redis = require("ioredis");

const sentinels = process.argv.slice(2).map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const client = new Redis({ sentinels, name: "mymaster", failoverDetector: true, sentinelRetryStrategy: () => 100 });
client.on("error", () => {});

async function run() {
  for (;;) {
    try {
      await client.incr("ioredis");
      console.log(/member_id:(\d+)/.exec(await client.info("replication"))[1]);
    } catch (error) {
      console.error(String(error));
    }
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
}
run();
