// Finds the leader with Sentinel commands, writes to it and prints its id, until killed.
const { createSentinel } = require("redis");

const sentinelRootNodes = process.argv.slice(2).map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const client = createSentinel({ name: "mymaster", sentinelRootNodes });
client.on("error", () => {});

async function run() {
  await client.connect();
  for (;;) {
    try {
      await client.incr("node-redis");
      console.log(/member_id:(\d+)/.exec(await client.use((leader) => leader.info("replication")))[1]);
    } catch (error) {
      console.error(String(error));
    }
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
}
run();
