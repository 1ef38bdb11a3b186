"""A cluster of `tenure serve` processes that more hosts can join."""

import json
from dataclasses import replace

from tests.harness.served_cluster import ServedCluster
from tests.harness.timing import STABLE

from .processes import tenure

TOKEN = "correct-horse-battery-staple"


class Hosts(ServedCluster):
    """A three-member cluster that more hosts can join."""

    def __init__(self, folder, *, config=STABLE, token=False):
        (folder / "token").touch(0o600)
        (folder / "token").write_text(TOKEN)
        self.more = ["--admin-token-file", f"{folder}/token"] if token else []
        settings = {"admin_token_file": f"{folder}/token"} if token else {}
        super().__init__(folder, config=replace(config, snapshot_every=300), settings=settings)

    def join_flags(self, id, *more):
        flags = [f"--{name}={self.address(id, name)}" for name in ("peer", "admin", "redis")]
        flags += [f"--join={self.address(contact, 'admin')}" for contact in self.members]
        return ["--id", str(id), *flags, "--directory", str(self.folder / str(id)), *self.more, *more]

    def join(self, id, *more):
        self.arguments[id] = self.join_flags(id, *more)
        return self.start(id)

    def admins(self):
        return [f"--admin={self.address(id, 'admin')}" for id in self.running()]

    def command(self, *arguments, expect=0):
        token = ["--token-file", str(self.folder / "token")] if self.more else []
        done = tenure(*arguments, "--json", "--timeout", "60", *token, *self.admins())
        assert done.returncode == expect, done.stderr
        return json.loads(done.stdout)

    def whole(self):
        done = tenure("status", "--wait", "60", *(self.address(id, "admin") for id in self.running()))
        assert done.returncode == 0, done.stdout + done.stderr
