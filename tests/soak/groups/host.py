"""A host that runs a member of every group, and a teller: `python -m tests.soak.groups.host SETTINGS HISTORY SEED`."""

import json
import logging
import sys

from tests.soak.groups.teller import serve

import tenure.admin
from tenure.config import Config
from tenure.coordinator import KeyValueMachine, ShardedCoordinator
from tenure.engine import NativeEngine

if __name__ == "__main__":
    logging.basicConfig(format="%(asctime)s %(levelname)s %(message)s", level=logging.INFO)
    settings = json.loads(sys.argv[1])
    members = {int(id): address for id, address in settings.pop("members").items()}
    admin, config = settings.pop("admin"), Config(**settings.pop("config"))
    host = ShardedCoordinator.over(NativeEngine(KeyValueMachine(), members=members, config=config, **settings))
    with tenure.admin.serve(host, admin):
        serve(host.kv, *sys.argv[2:])
