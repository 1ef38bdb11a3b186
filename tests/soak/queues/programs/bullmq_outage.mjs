// Runs one BullMQ job through an outage, and prints its final state. The arguments are a port, and code that defines
// `connection`. After each line that it prints, the whole program waits for a byte of input.
import { readSync, writeSync } from "node:fs";
import { createRequire } from "node:module";

const { Queue, Worker } = createRequire(process.env.NODE_PATH + "/")("bullmq");
const [port, code] = process.argv.slice(2);
const options = new Function(`${code}; return connection;`)();

function reportAndWait(line) {
  writeSync(1, `${line}\n`);
  if (readSync(0, Buffer.alloc(1)) === 0) process.exit(1);
}

let isInOutage = false;
const connection = {
  ...options,
  host: "127.0.0.1",
  port: Number(port),
  reconnectOnError(error) {
    if (isInOutage) reportAndWait(error.message);
    isInOutage = false;
    return options.reconnectOnError?.(error) ?? false;
  },
};

async function work() {
  reportAndWait("running");
  isInOutage = true;
}

const job = await new Queue("jobs", { connection }).on("error", console.error).add("job", {});
const reportState = async () => reportAndWait(await job.getState());
// Disable periodic commands, so that only the job's completion is sent during the outage.
new Worker("jobs", work, { connection, skipStalledCheck: true, skipLockRenewal: true, lockDuration: 3_600_000 })
  .on("error", console.error)
  .on("completed", reportState)
  .on("failed", reportState);
