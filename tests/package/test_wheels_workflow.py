"""The release workflow: archive versions, jobs, and the tests that cibuildwheel runs."""

import importlib.metadata
import io
import os
import re
import shlex
import shutil
import subprocess
import sys
import tarfile

import pytest
import yaml
from packaging.requirements import Requirement
from tests.harness.compiled_sources import ROOT
from tests.release_check.stock import COMMANDS, packages_of_the_readme
from tests.wheels import settings, shell_command

WORKFLOW = ROOT / ".github" / "workflows" / "wheels.yml"
LINK = ROOT / "wheels.yml"

pytestmark = pytest.mark.skipif((ROOT / "PKG-INFO").exists(), reason="a source distribution carries no workflows")


def jobs_of(workflow):
    return yaml.safe_load(workflow.read_text())["jobs"]


def test_top_level_wheels_yml_is_a_relative_symlink_to_the_workflow():
    assert not WORKFLOW.is_symlink()
    assert LINK.is_symlink()
    assert str(LINK.readlink()) == ".github/workflows/wheels.yml"


def test_every_job_of_every_workflow_has_a_time_limit():
    jobs = {f"{path.name}: {name}": job for path in WORKFLOW.parent.iterdir() for name, job in jobs_of(path).items()}
    assert len(jobs) > 5
    assert [name for name, job in jobs.items() if not job.keys() & {"timeout-minutes", "uses"}] == []


def test_github_release_allows_failed_builds_but_pypi_requires_all():
    jobs = jobs_of(WORKFLOW)
    builders = {name for name, job in jobs.items() if "upload-artifact" in str(job.get("steps"))}
    assert set(jobs["release"]["needs"]) == set(jobs["publish"]["needs"]) == builders | {"long"}
    # Unless its condition has a status check function, a job runs only if all its dependencies succeeded.
    assert "!cancelled()" in jobs["release"]["if"]
    assert not re.search(r"(always|cancelled|failure)\(", jobs["publish"]["if"])


def test_gate_runs_for_every_push_and_long_tests_every_night_and_before_a_release():
    def triggers_and_last_command(name, job):
        workflow = yaml.safe_load(WORKFLOW.with_name(name).read_text())
        return workflow[True], workflow["jobs"][job]["steps"][-1]["run"]  # YAML reads `on` as True

    triggers, command = triggers_and_last_command("tests.yml", "gate")
    assert (triggers["push"], command) == ({"branches": ["**"]}, ".ci/run")
    triggers, command = triggers_and_last_command("long-tests.yml", "long")
    assert (triggers["schedule"][0]["cron"].split()[2:], command) == (["*"] * 3, "make test-long")
    jobs = jobs_of(WORKFLOW)
    assert jobs["long"]["uses"].endswith("/long-tests.yml")
    assert "needs.long.result == 'success'" in jobs["release"]["if"]


@pytest.mark.parametrize(("name", "variable"), [("manual.yml", "PUBLISH_PAGES"), ("wheels.yml", "PUBLISH_PYPI")])
def test_only_the_publish_job_is_gated_by_a_repository_variable(name, variable):
    jobs = jobs_of(WORKFLOW.with_name(name))
    assert f"vars.{variable} == 'true'" in jobs.pop("publish")["if"].split(" && ")
    assert "vars." not in str(jobs)
    assert f"`{variable}`" in (ROOT / "CONTRIBUTING.md").read_text()


def test_no_wheel_is_built_for_free_threaded_python_on_musl():
    matrix = jobs_of(WORKFLOW)["wheels"]["strategy"]["matrix"]
    assert matrix["exclude"] == [{"build": one, "libc": "musllinux"} for one in matrix["build"] if one.endswith("t")]


def test_stock_job_runs_the_readme_commands_with_only_its_packages():
    assert tuple(re.findall(r"^ {4}(make \w+)", (ROOT / "README.md").read_text(), re.MULTILINE)) == COMMANDS
    steps = jobs_of(WORKFLOW.with_name("tests.yml"))["stock"]["steps"]
    install, get_python, *commands = (step["run"] for step in steps if "run" in step)
    assert install.partition("install -y -qq ")[2].split() == packages_of_the_readme()
    assert f"`{get_python.removeprefix('pipx run ')}`" in (ROOT / "README.md").read_text()
    assert commands == [f'env PATH="$HOME/.local/bin:/usr/bin:/bin" {command}' for command in COMMANDS]


def test_git_archive_of_a_tag_has_the_tagged_version(tmp_path):
    """GitHub's release archives have no `.git` directory."""
    checkout, unpacked = tmp_path / "checkout", tmp_path / "unpacked"
    checkout.mkdir()
    for name in (".git_archival.txt", ".gitattributes", "pyproject.toml"):
        shutil.copy(ROOT / name, checkout)

    def git(*arguments):
        identity = ["-c", "user.name=test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false"]
        return subprocess.check_output(["git", *identity, *arguments], cwd=checkout)

    def version_of_archive():
        with tarfile.open(fileobj=io.BytesIO(git("archive", "HEAD"))) as archive:
            archive.extractall(unpacked, filter="data")
        environment = {name: value for name, value in os.environ.items() if not name.startswith("SETUPTOOLS_SCM")}
        command = [sys.executable, "-m", "setuptools_scm"]
        return subprocess.check_output(command, cwd=unpacked, env=environment, text=True).strip()

    git("init", "--quiet")
    git("add", ".")
    git("commit", "--quiet", "--message", "first")
    assert version_of_archive() == "0.1.0.dev0"
    git("tag", "v3.4.5")
    assert version_of_archive() == "3.4.5"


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
    """Return the named distributions and their transitive dependencies."""
    found = {"tenure"}
    waiting = list(names)
    while waiting:
        name = re.sub(r"[-_.]+", "-", waiting.pop()).lower()
        if name not in found:
            found.add(name)
            needed = map(Requirement, importlib.metadata.requires(name) or [])
            waiting += [one.name for one in needed if one.marker is None or one.marker.evaluate({"extra": ""})]
    return found | {name.replace("-", "_") for name in found}


@pytest.mark.long
def test_cibuildwheel_tests_can_be_collected_without_an_in_place_build(tmp_path):
    """A collection error would block the release."""
    said = settings()
    extras = [Requirement(line) for line in importlib.metadata.requires("tenure")]
    extra = [one.name for one in extras if any(one.marker.evaluate({"extra": name}) for name in said["test-extras"])]
    there = brought_by([*said["test-requires"], *extra])
    (tmp_path / "sitecustomize.py").write_text(ONLY % sorted(there))
    command = shlex.split(shell_command(said["test-command"][-1:], ROOT))
    assert command[0] == "python"
    # Plugins from the hidden distributions would fail to load.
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
    assert "test_lease.py" in ran.stdout
    assert "test_generated_cpp.py" not in ran.stdout
