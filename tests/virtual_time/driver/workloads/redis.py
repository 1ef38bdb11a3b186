"""Workloads that use the Redis protocol."""

import collections
import time

from tests.virtual_time.driver.calls import Call, Disconnected
from tests.virtual_time.driver.findings import violation
from tests.virtual_time.driver.threads import spawn
from tests.virtual_time.driver.workloads.redis_connection import CONNECT_TIMEOUT_S, RedisConnection
from tests.virtual_time.driver.workloads.workload import WITH_ONE_GROUP, Workload, check_effects, split_tokens
from tests.virtual_time.driver.world import now

from tenure import errors

REPLY_TIMEOUT_S = 14  # longer than the server's own timeout


class RedisWorkload(Workload):
    deployments = WITH_ONE_GROUP
    needs_thread = True

    def connection_of(self, client) -> RedisConnection:
        return client.memory.setdefault("redis", RedisConnection(self.cluster, client.random))

    def send(self, client, commands: list[list[bytes]]) -> bool:
        """Send a pipeline. Returns false if none of it was sent."""
        with client.new_call("send", CONNECT_TIMEOUT_S + REPLY_TIMEOUT_S, is_local=False) as call:
            self.connection_of(client).send(commands, REPLY_TIMEOUT_S)
        return call.status != "fail"

    def expect_replies(self, client, commands: list[list[bytes]]) -> list[Call]:
        """Create the calls before sending, so that they count as unknown if the client is killed."""
        return [client.new_call(b" ".join(command).decode(), REPLY_TIMEOUT_S, is_local=False) for command in commands]

    def run_pipeline(self, client, commands: list[list[bytes]], calls: list[Call]) -> None:
        is_sent = self.send(client, commands)
        for call in calls:
            if is_sent:
                with call:
                    call.value = self.connection_of(client).reply()
            else:
                call.status = "fail"


class Queues(RedisWorkload):
    """A pipeline keeps its order, and a job is popped once. A job is lost only if a pop got no reply."""

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        self.pushes: dict[bytes, Call] = {}
        self.pipelines: list[list[bytes]] = []  # the tokens of each
        self.pops: list[Call] = []

    async def step(self, client) -> None:
        if client.random.random() < 0.5:
            self.push(client)
        else:
            self.pop(client)

    def push(self, client) -> None:
        tokens = [client.new_token() for _ in range(client.random.choice([1, 1, 4]))]
        commands = []
        for token in tokens:
            commands += [[b"RPUSH", b"waiting", token], [b"APPEND", b"pushed", token]]
        calls = self.expect_replies(client, commands)
        self.pushes.update(zip(tokens, calls[::2], strict=True))
        self.pipelines.append(tokens)
        self.run_pipeline(client, commands, calls)

    def pop(self, client) -> None:
        commands = [[b"BLMOVE", b"waiting", b"taken", b"LEFT", b"RIGHT", client.random.choice([b"0.1", b"2"])]]
        calls = self.expect_replies(client, commands)
        self.pops += calls
        self.run_pipeline(client, commands, calls)

    def check(self, api) -> None:
        connection = RedisConnection(self.cluster, self.cluster.random)
        connection.send([[b"LRANGE", b"taken", b"0", b"-1"], [b"LRANGE", b"waiting", b"0", b"-1"]], REPLY_TIMEOUT_S)
        taken, waiting = connection.reply(), connection.reply()
        connection.close()
        check_effects("RPUSH", self.pushes, taken + waiting)
        received = collections.Counter(call.value for call in self.pops if call.ok and call.value)
        if surplus := received - collections.Counter(taken):
            violation("a job was handed out twice, or not moved", surplus)
        if len(taken) > received.total() + sum(call.status == "unknown" for call in self.pops):
            violation("a job was popped for no client", set(taken) - set(received))
        position_of = {token: position for position, token in enumerate(taken + waiting)}
        for tokens in self.pipelines:
            positions = [position_of[token] for token in tokens if token in position_of and self.pushes[token].ok]
            if positions != sorted(positions):
                violation("a pipeline was reordered", tokens, subject="RPUSH")


class Pipelines(RedisWorkload):
    """A read in a pipeline sees the writes before it, and none after it. MULTI is atomic, and runs once."""

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        self.writes: dict[bytes, dict[bytes, Call]] = {}  # by key and token

    async def step(self, client) -> None:
        key = b"pipeline/" + client.new_token()
        tokens = [client.new_token() for _ in range(client.random.choice([1, 3, 10]))]
        commands, read_positions = [], []
        for token in tokens:
            if client.random.random() < 0.7:
                commands += [[b"APPEND", key, token]]
            else:
                commands += [[b"MULTI"], [b"APPEND", key, token], [b"INCR", b"transactions"], [b"EXEC"]]
            read_positions.append(len(commands))
            commands.append([b"GET", key])
        calls = self.expect_replies(client, commands)
        writes = [calls[position - 1] for position in read_positions]
        self.writes[key] = dict(zip(tokens, writes, strict=True))
        self.run_pipeline(client, commands, calls)
        for count, position in enumerate(read_positions, start=1):
            if calls[position].ok:
                acknowledged = [token for token in tokens[:count] if self.writes[key][token].ok]
                self.check_read(split_tokens(calls[position].value or b""), acknowledged, later=tokens[count:])

    def check_read(self, seen: list[bytes], acknowledged: list[bytes], later: list[bytes]) -> None:
        if any(token not in seen for token in acknowledged):
            violation("a pipeline's read misses an earlier write", f"{seen} lacks one of {acknowledged}")
        if any(token in seen for token in later):
            violation("a pipeline's read sees a later write", f"{seen} has one of {later}")

    def check(self, api) -> None:
        values = dict(api.items("pipeline/"))
        for key, writes in self.writes.items():
            stored = split_tokens(values.get(key, b""))
            check_effects("pipeline", writes, stored)
            if stored != [token for token in writes if token in stored]:
                violation("a pipeline was reordered", stored, subject="APPEND")


class Tracking(Workload):
    """A client that tracks a key is notified of each change, or disconnected."""

    deployments = WITH_ONE_GROUP

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        self.acknowledged = 0

    async def step(self, client) -> None:
        call = await client.call("increment", "tracked")
        if call.ok:
            self.acknowledged = max(self.acknowledged, call.value)

    def prepare(self, machine) -> None:
        choices = self.cluster.choices_for(f"tracking {machine.number} {machine.node.process}")
        spawn(machine.number, self.track, machine, RedisConnection(self.cluster, choices))

    def track(self, machine, connection: RedisConnection) -> None:
        while machine.wants_calls():
            try:
                for command in ([b"HELLO", b"3"], [b"CLIENT", b"TRACKING", b"ON"]):
                    connection.send([command], REPLY_TIMEOUT_S)
                    connection.reply()
                while machine.wants_calls():
                    self.await_invalidation(machine, connection, cached=self.read(connection))
            except errors.TenureError, Disconnected, RuntimeError:
                time.sleep(0.5)
            connection.close()

    def read(self, connection: RedisConnection) -> int:
        connection.send([[b"GET", b"tracked"]], REPLY_TIMEOUT_S)
        reply = connection.reply()
        while isinstance(reply, list):  # an earlier invalidation
            reply = connection.reply()
        return int(reply or 0)

    def await_invalidation(self, machine, connection: RedisConnection, cached: int) -> None:
        while machine.wants_calls():
            acknowledged, began = self.acknowledged, now()
            if connection.has_input(timeout_s=3):
                connection.reply()
                return
            connection.send([[b"PING"]], REPLY_TIMEOUT_S)  # the connection may be half open
            if connection.reply() != b"PONG":
                raise Disconnected
            if cached < acknowledged and began > self.cluster.calm_at:
                violation("a tracking client stays stale", f"node {machine.number}: {cached} < {acknowledged}")
