"""The workflow that builds wheels: it parses, the link points the right way, and it builds what is promised."""

import importlib.metadata
import itertools
import os
import re
import shlex
import subprocess
import sys

import pytest
import yaml
from packaging.requirements import Requirement
from tests.harness.compiled_sources import ROOT

WORKFLOW = ROOT / ".github" / "workflows" / "wheels.yml"
LINK = ROOT / "wheels.yml"

pytestmark = pytest.mark.skipif((ROOT / "PKG-INFO").exists(), reason="a source distribution carries no workflows")


@pytest.fixture(scope="module")
def workflow():
    return yaml.safe_load(WORKFLOW.read_text())


def steps(workflow):
    return [step for job in workflow["jobs"].values() for step in job["steps"]]


def builder(workflow):
    (step,) = [step for step in workflow["jobs"]["wheels"]["steps"] if "cibuildwheel" in step.get("uses", "")]
    return step


def test_the_top_level_name_is_a_relative_link_to_the_real_file():
    assert not WORKFLOW.is_symlink()
    assert LINK.is_symlink()
    assert str(LINK.readlink()) == ".github/workflows/wheels.yml"


def test_it_builds_the_promised_wheels(workflow):
    matrix = workflow["jobs"]["wheels"]["strategy"]["matrix"]
    built = set(itertools.product(matrix["build"], matrix["libc"], matrix["arch"]))
    interpreters = ("cp311", "cp312", "cp314t", "cp315t")
    assert built == set(itertools.product(interpreters, ("manylinux", "musllinux"), ("x86_64", "aarch64")))
    assert matrix["include"] == [{"build": "cp312", "abi3": "1", "interpreters": "cp{312,313,314,315}"}]
    environment = builder(workflow)["env"]
    assert (
        environment["CIBW_BUILD"] == "${{ matrix.interpreters || matrix.build }}-${{ matrix.libc }}_${{ matrix.arch }}"
    )
    assert environment["CIBW_MANYLINUX_X86_64_IMAGE"] == environment["CIBW_MANYLINUX_AARCH64_IMAGE"] == "manylinux_2_28"
    assert environment["CIBW_MUSLLINUX_X86_64_IMAGE"] == environment["CIBW_MUSLLINUX_AARCH64_IMAGE"] == "musllinux_1_2"


def test_wheels_are_made_from_the_source_distribution_and_tested(workflow):
    assert workflow["jobs"]["wheels"]["needs"] == "sdist"
    assert builder(workflow)["with"]["package-dir"] == "source"
    assert "tenure demo" in builder(workflow)["env"]["CIBW_TEST_COMMAND"]
    assert "tests/unit" in builder(workflow)["env"]["CIBW_TEST_COMMAND"]


def test_every_checkout_fetches_the_tags_that_the_version_comes_from(workflow):
    checkouts = [step for step in steps(workflow) if step.get("uses", "").startswith("actions/checkout@")]
    assert checkouts
    assert all(step["with"]["fetch-depth"] == 0 for step in checkouts)


def test_actions_are_pinned_by_major_version(workflow):
    used = [step["uses"] for step in steps(workflow) if "uses" in step]
    assert used
    assert [name for name in used if not re.fullmatch(r"[\w./-]+@(release/)?v\d+(\.\d+)?", name)] == []


def test_the_examples_run_from_the_client_wheel_on_macos_and_windows():
    job = yaml.safe_load(WORKFLOW.with_name("tests.yml").read_text())["jobs"]["examples"]
    assert [name.partition("-")[0] for name in job["strategy"]["matrix"]["os"]] == ["macos", "windows"]
    assert job["env"]["TENURE_CLIENT_ONLY"] == "1"
    assert (ROOT / job["steps"][-1]["run"].removeprefix("python ")).is_file()


ONLY = """
import importlib.machinery, importlib.metadata, sys
HIDDEN = {name for name, owners in importlib.metadata.packages_distributions().items()
          if not {owner.lower() for owner in owners} & set(%r)}

class Others:
    def find_spec(self, name, path=None, target=None):
        if name.partition(".")[0] not in HIDDEN:
            return importlib.machinery.PathFinder.find_spec(name, path, target)

sys.meta_path[sys.meta_path.index(importlib.machinery.PathFinder)] = Others()
"""


def brought_by(names):
    """These distributions, and those that they need."""
    found = {"tenure"}
    waiting = list(names)
    while waiting:
        name = re.sub(r"[-_.]+", "-", waiting.pop()).lower()
        if name not in found:
            found.add(name)
            needed = map(Requirement, importlib.metadata.requires(name) or [])
            waiting += [one.name for one in needed if one.marker is None or one.marker.evaluate({"extra": ""})]
    return found | {name.replace("-", "_") for name in found}


def test_its_test_environment_has_what_its_tests_import(workflow, tmp_path):
    """Fails when a wheel would not be published since its tests cannot even be collected."""
    said = builder(workflow)["env"]
    extras = [Requirement(line) for line in importlib.metadata.requires("tenure")]
    extra = [
        one.name
        for one in extras
        if any(one.marker.evaluate({"extra": name}) for name in said["CIBW_TEST_EXTRAS"].split(","))
    ]
    there = brought_by([*said["CIBW_TEST_REQUIRES"].split(), *extra])
    (tmp_path / "sitecustomize.py").write_text(ONLY % sorted(there))
    command = shlex.split(said["CIBW_TEST_COMMAND"].partition("&&")[2].replace("{package}", str(ROOT)))
    assert command[0] == "python"
    # Those of other distributions cannot be loaded.
    plugins = {
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "PYTEST_PLUGINS": "pytest_timeout,xdist.plugin,tenure.testing.fixtures",
    }
    ran = subprocess.run(
        [sys.executable, *command[1:], "--collect-only", "-q"],
        env=os.environ | plugins | {"PYTHONPATH": str(tmp_path)}, cwd=tmp_path,
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert ran.returncode == 0, ran.stdout[-3000:] + ran.stderr[-3000:]
