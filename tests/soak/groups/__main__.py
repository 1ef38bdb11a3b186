"""Runs a bank over several groups under faults: `python -m tests.soak.groups`."""

import sys

from tests.harness.campaign import main, parser_for
from tests.soak.groups.campaign import Campaign
from tests.soak.groups.layouts import LAYOUTS

parser = parser_for("tests.soak.groups", __doc__)
parser.add_argument("--layout", choices=LAYOUTS, default="separate_processes")
parser.add_argument("--reads", choices=["lease", "everywhere", "read_index"], default="lease")
parser.add_argument("--seconds", type=float, default=300)
sys.exit(main(parser, lambda folder, o: Campaign(folder, o.seed, o.layout, o.reads).run(seconds=o.seconds)))
