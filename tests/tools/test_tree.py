"""The source tree id under which the release check stores its results."""

import subprocess

from tests.harness.tree import committed_tree, working_tree


def test_tree_id_depends_on_file_contents_without_git(tmp_path):
    (tmp_path / "tests").mkdir()
    names = set()
    for text in ("one", "other", "one"):
        (tmp_path / "tests" / "test_some.py").write_text(text)
        names.add(committed_tree(tmp_path))
    assert len(names) == 2


def test_tree_id_comes_from_git_and_reflects_uncommitted_changes(tmp_path):
    project = tmp_path
    (project / "pytest.ini").write_text("[pytest]")

    def git(*arguments):
        settings = ["-c", "user.name=test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false"]
        return subprocess.check_output(["git", *settings, *arguments], cwd=project, text=True).strip()

    git("init", "--quiet")
    git("add", ".")
    git("commit", "--quiet", "--message", "first")
    tree = git("rev-parse", "HEAD^{tree}")
    names = [working_tree(project)]
    for changed in ("pytest.ini", "untracked"):
        (project / changed).write_text("changed")
        names.append(working_tree(project))
    assert committed_tree(project) == tree
    assert names[0] == tree[:12]
    assert len(set(names)) == 3
