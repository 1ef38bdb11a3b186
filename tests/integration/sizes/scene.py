"""Expands one template into requests, and creates the keys that they need."""

import functools
import re

from .drawing import Sizes

TOKEN = re.compile(r"`[^`]*`|#\{|[][(){}|]|[^][(){}|\s]+")
CLOSING = {"(": ")", "[": "]", "{": "}", "#{": "}"}
MARKS = "~%?!"
FAR_S = 4_000_000_000
MAX_FILLED = 3  # any further keys in a scenario are not created
MAX_FUNCTION_NAME = 1023
MAX_CLIENT_NAME = 128
TYPES = ("string", "hash", "list", "set", "zset", "stream")


def parse(tokens, closing=None):
    """Return alternatives, each a list of words and of (bracket, alternatives)."""
    alternatives = [[]]
    while (token := next(tokens, None)) != closing:
        if token == "|":
            alternatives.append([])
        else:
            alternatives[-1].append((token, parse(tokens, CLOSING[token])) if token in CLOSING else token)
    return alternatives


@functools.cache
def requests_in(template):
    """Return each request's comparison marker and parsed parts."""
    lines = template.split("; ")
    return [(line[0] * (line[0] in MARKS), parse(iter(TOKEN.findall(line.lstrip(MARKS))))[0]) for line in lines]


def as_bytes(word):
    return word if isinstance(word, bytes) else str(word).encode()


class Scene:
    """One scenario, run on both servers through `pair`. The methods after `expand` implement the placeholders."""

    def __init__(self, sizes: Sizes, pair) -> None:
        self.sizes, self.pair = sizes, pair
        self.filled = {}  # the type of each key
        self.last_key = b""
        self.turn = sizes.randrange(sizes.count + 1)
        self.names = [sizes.data("member"), sizes.data("member"), (b"f" + sizes.letters("key"))[:MAX_FUNCTION_NAME]]

    @functools.cached_property
    def members(self):
        """The elements for collections: either numbers, or strings with an occasional very long one."""
        sizes = self.sizes
        if sizes.random() < 0.1:
            return [b"%d" % sizes.getrandbits(sizes.choice([7, 15, 31, 63])) for _ in range(sizes.count)]
        members = [sizes.data("member") for _ in range(sizes.count)]
        if members and sizes.random() < 0.2:
            members[sizes.randrange(sizes.count)] = b"m" * sizes.near(sizes.budget // 4, high=True)
        return members

    def some_members(self):
        return self.sizes.sample(self.members, self.sizes.near(self.sizes.count, high=True))

    def fill(self, type, command, arguments):
        """Create a key and return its name. A few keys are left nonexistent, and some get a TTL."""
        key = self.key()
        if len(self.filled) < MAX_FILLED and key not in self.filled and self.sizes.random() < 0.95:
            members = self.some_members() if self.filled else self.members
            self.filled[key] = type
            self.pair.call(*command(key), *arguments(members))
            if self.sizes.random() < 0.3:
                self.pair.call("EXPIREAT", key, FAR_S)
            if type == "hash" and self.sizes.random() < 0.5 and (fields := self.some_members()):
                self.pair.call("HEXPIREAT", key, FAR_S, "FIELDS", len(fields), *fields)
        return key

    def collection(self, type, name, element):
        return self.fill(
            type, lambda key: (name, key), lambda members: [word for one in members for word in element(one)]
        )

    def expand(self, parts):
        words = []
        for part in parts:
            if isinstance(part, tuple):
                bracket, alternatives = part
                times = 1 if bracket == "(" else self.sizes.randrange(2) if bracket == "[" else self.sizes.several()
                words += [b"%d" % times] * (bracket == "#{")
                for _ in range(times):
                    words += self.expand(self.sizes.choice(alternatives))
            elif part[0] == "`":
                words.append(re.sub(rb"\$(\w+)", lambda word: getattr(self, word[1].decode())(), part[1:-1].encode()))
            else:
                words.append(as_bytes(getattr(self, part)() if part.islower() else part))
        return words

    # ------------------------------------------------------------------------------------------------------------ keys

    def key(self):
        self.last_key = self.sizes.data("key")
        return self.last_key

    def same(self):
        return self.last_key

    def any(self):
        return getattr(self, self.sizes.choice(TYPES))()

    def string(self, draw=None):
        return self.fill("string", lambda key: ("SET", key), lambda _: [(draw or self.value)()])

    def short_string(self):
        """Create a string short enough for the quadratic LCS command."""
        return self.string(lambda: self.value()[-1100:])

    def counter(self):
        return self.string(self.sizes.choice([self.index, self.index, self.value]))

    def hash(self):
        return self.collection("hash", "HSET", lambda member: (member, self.value()))

    def list(self):
        return self.collection("list", "RPUSH", lambda member: (member,))

    def numbers(self):
        return self.collection("list", "RPUSH", lambda _: (self.index(),))

    def set(self):
        return self.collection("set", "SADD", lambda member: (member,))

    def zset(self):
        return self.collection("zset", "ZADD", lambda member: (self.index(), member))

    def lexical(self):
        return self.collection("zset", "ZADD", lambda member: (0, member))

    def geo(self):
        return self.collection("zset", "GEOADD", lambda member: (self.degrees(), self.degrees(), member))

    def sketch(self):
        return self.collection("string", "PFADD", lambda member: (member,))

    def stream(self):
        """Create a stream with a consumer group and some pending entries."""
        script = "for i = 2, #ARGV, 2 do redis.call('XADD', KEYS[1], i / 2 .. '-1', ARGV[i - 1], ARGV[i]) end"
        before = len(self.filled)
        key = self.fill(
            "stream",
            lambda key: ("EVAL", script, 1, key),
            lambda members: [word for one in members for word in (one, self.value())],
        )
        if len(self.filled) > before:
            self.pair.call("XGROUP", "CREATE", key, self.group(), 0, "MKSTREAM")
            self.pair.call(
                "XREADGROUP", "GROUP", self.group(), self.consumer(), "COUNT", self.number(), "STREAMS", key, ">"
            )
        return key

    # --------------------------------------------------------------------------------------------------------- strings

    def value(self):
        return self.sizes.data("value")

    def name(self):
        return self.sizes.letters("value")

    def client_name(self):
        return self.name()[:MAX_CLIENT_NAME]

    def member(self):
        self.turn += 1
        is_known = self.members and self.sizes.random() < 0.85
        return self.members[self.turn % len(self.members)] if is_known else self.sizes.data("member")

    def pattern(self):
        return b"p" * self.sizes.near(self.sizes.max_length) + self.sizes.choice([b"*", b"???", b"[a-z]*"])

    def group(self):
        return self.names[0]

    def consumer(self):
        return self.names[1]

    def label(self):
        """The name of the scene's library, function or user."""
        return self.names[2]

    def dump(self):
        return self.pair.from_either("DUMP", self.any()) or b""

    def sha(self):
        return self.pair.call("SCRIPT", "LOAD", b"return {KEYS, ARGV} --" + self.name())

    def library(self):
        return (
            b"#!lua name=%b\nredis.register_function{function_name='%b', description='%b', flags={'no-writes'}, "
            b"callback=function(keys, values) return {keys, values} end}" % (self.label(), self.label(), self.name())
        )

    def function(self):
        return self.pair.call("FUNCTION", "LOAD", self.library())

    def libraries(self):
        self.function()
        return self.pair.from_either("FUNCTION", "DUMP")

    # --------------------------------------------------------------------------------------------------------- numbers

    def number(self):
        return self.sizes.near(self.sizes.count + 1, high=self.sizes.random() < 0.5)

    def positive(self):
        return max(1, self.number())

    def index(self):
        return self.number() * self.sizes.choice([1, -1])

    def offset(self):
        return self.sizes.length("value")

    def bit(self):
        return max(0, 8 * self.offset() - self.sizes.randrange(9))

    def id(self):
        return f"{self.sizes.randrange(self.sizes.count + 2)}-1"

    def degrees(self):
        return f"{self.sizes.uniform(10, 12):.5f}"

    def ttl(self):
        return 100_000_000

    def date(self):
        return FAR_S + self.sizes.randrange(-1, 2)

    def date_ms(self):
        return 1000 * self.date()

    def port(self):
        return self.pair.ours.socket.getpeername()[1]
