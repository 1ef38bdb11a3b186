"""Follows "Change the number of groups" while a service writes. TENURE_MIGRATION_KEYS sets the store's size."""

import os
import re
from pathlib import Path

import pytest
from tests.harness.speed import took_less

from .documents import blocks, commands
from .scripts import run

SERVICE = f"python {Path(__file__).with_name('growing_service.py')} {os.environ.get('TENURE_MIGRATION_KEYS', '2000')}"
CREDENTIALS = "TENURE_CA={0}/members/authority.crt TENURE_REDIS_PASSWORD_FILE={0}/members/redis.password"


@pytest.mark.long
@pytest.mark.speed
def test_store_grows_from_one_group_to_three_and_its_service_stops_only_for_the_switch(folder):
    pytest.importorskip("cryptography")
    work, environment = folder
    environment.pop("LD_PRELOAD", None)
    old, new, follow, switch, move, end = (
        "\n".join(commands([block])) for block in blocks("docs/groups.md", "Change the number of groups")
    )
    script = f"""
        {old}
        address=$(sed -n 's/^redis = "\\(.*\\)"/\\1/p' $old)
        TENURE_URL=tenures://$address {CREDENTIALS.format("small")} {SERVICE} > service.log & service=$!
        until grep -q writing service.log; do kill -0 $service; sleep 0.1; done
        {{ {new}
        }} > new.log
        {follow}
        sleep 2
        stopped=$EPOCHREALTIME
        kill $service; wait $service
        {switch}
        echo "pause $stopped $EPOCHREALTIME"
        {move}
        env $(grep -o 'TENURE_URL=tenures.*' new.log) {CREDENTIALS.format("large")} {SERVICE}
        {end}
    """
    output = run(["bash", "-eu", "-o", "pipefail"], script, work, environment)
    assert " keys copied, 0 not copied, 0 different\n" in output
    assert "\ngreen\n" in output
    stopped, switched = map(float, re.search(r"^pause (\S+) (\S+)$", output.replace(",", "."), re.MULTILINE).groups())
    print(re.search(r"found all .*", output)[0], f"and a pause of {switched - stopped:.2f} s")
    took_less(switched - stopped, 3)
