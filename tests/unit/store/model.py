"""A dict-based model of the store."""

import random

from tenure._store.store_driver import StoreDriver

STRING, LIST, SET, SORTED_SET, HASH, STREAM = range(1, 7)
KEYS = [b"k%d" % i for i in range(12)] + [b"", b"\0", b"long:" * 300]


class Model:
    """Applies random changes to both a store and a dict."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.keys: dict[tuple[int, bytes], tuple[int, int, object]] = {}

    def copy(self) -> dict:
        return dict(self.keys)

    def change(self, store: StoreDriver) -> None:
        database, key = self.rng.choice([0, 0, 0, 3, 16]), self.rng.choice(KEYS)
        there = self.keys.get((database, key))
        kind, end, value = there or (0, 0, None)
        name = self.rng.choice(
            ["string"] * 4
            + ["drop", "end", "splice", "splice", "move", "copy", "lose", "lose"]
            + ["element"] * 8
            + ["rare"]
        )
        match name:
            case "string":
                end = self.rng.choice([0, 0, self.rng.randrange(1, 10**6)])
                value = self.rng.randbytes(self.rng.choice([0, 5, 30, 1024, 1025, 5000]))
                store.string(database, key, value, end)
                self.keys[database, key] = (STRING, end, value)
            case "drop":
                store.drop(database, key)
                self.keys.pop((database, key), None)
            case "end":
                end = self.rng.choice([0, self.rng.randrange(1, 10**6)])
                store.end(database, key, end)
                if there:
                    self.keys[database, key] = (kind, end, value)
            case "splice" if kind in (0, STRING):
                old = value or b""
                at, gone = self.rng.randrange(0, 1500), self.rng.randrange(0, 20)
                new = self.rng.randbytes(self.rng.randrange(1, 40))
                store.splice(database, key, at, gone, new)
                self.keys[database, key] = (STRING, end, old[:at].ljust(at, b"\0") + new + old[at + gone :])
            case "move" | "copy":
                other = self.rng.choice([0, 3]), self.rng.choice(KEYS)
                getattr(store, name)(database, key, *other)
                if there and other != (database, key):
                    self.keys[other] = there
                    if name == "move":
                        del self.keys[database, key]
            case "element":
                kind = kind if kind > STRING else self.rng.randrange(LIST, STREAM + 1)
                if there and there[0] == STRING:
                    store.drop(database, key)
                    value, end = None, 0
                for _ in range(self.rng.choice([1, 1, 3, 70])):
                    element = b"e%d" % self.rng.randrange(200)
                    content = self.rng.randbytes(self.rng.choice([0, 0, 7, 2000 if self.rng.random() < 0.1 else 1]))
                    if kind == SORTED_SET:
                        element = self.rng.randrange(50).to_bytes(8, "big") + element
                    store.element(database, key, kind, element, content)
                    pairs = dict(value or [])
                    cut = 8 if kind == SORTED_SET else 0
                    pairs = {k: v for k, v in pairs.items() if k[cut:] != element[cut:]} | {element: content}
                    value = sorted(pairs.items())
                self.keys[database, key] = (kind, end, value)
            case "lose" if kind > STRING:
                cut = 8 if kind == SORTED_SET else 0
                for element, _ in self.rng.sample(value, min(len(value), self.rng.choice([1, 2, 50, 300]))):
                    store.lose(database, key, element[cut:])
                    value = [pair for pair in value if pair[0] != element]
                if value or kind == STREAM:
                    self.keys[database, key] = (kind, end, value)
                else:
                    del self.keys[database, key]
            case "rare" if self.rng.random() < 0.1:
                if self.rng.random() < 0.5:
                    store.flush(0)
                    self.keys = {at: value for at, value in self.keys.items() if at[0] != 0}
                else:
                    store.swap(0, 3)
                    self.keys = {({0: 3, 3: 0}.get(d, d), k): value for (d, k), value in self.keys.items()}
