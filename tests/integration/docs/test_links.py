"""Every page and heading referenced from the manual or the code exists."""

import re
import subprocess
lazy from pathlib import Path

import pytest

from .documents import ROOT, releases

PAGES = [*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")]
LINK = re.compile(r"\]\((?!https?:)([^)#]*)(?:#([^)]*))?\)")
PAGE = r"docs/[a-z0-9/-]+\.md"


def anchors(page: Path) -> set[str]:
    """Return the anchors of a page's headings."""
    headings = re.findall(r"^#+ (.*)$", page.read_text(encoding="utf-8"), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading).strip().lower().replace(" ", "-") for heading in headings}


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_link_targets_and_anchors_exist(page: Path) -> None:
    for name, anchor in LINK.findall(page.read_text(encoding="utf-8")):
        target = page.parent / name if name else page
        assert target.exists(), f"{name} does not exist"
        assert not anchor or anchor in anchors(target), f"{name or page.name} has no heading #{anchor}"


def test_pages_referenced_in_the_code_exist() -> None:
    pattern = f"https://[^ )]+|{PAGE}"  # match whole URLs, so that other projects' pages can be left out
    found = subprocess.run(["git", "grep", "-IohE", pattern], cwd=ROOT, capture_output=True, text=True, check=False)
    if found.returncode == 128:
        pytest.skip("no checkout")
    named = {name for name in found.stdout.splitlines() if not name.startswith("https://")}
    assert len(named) > 10
    assert [name for name in sorted(named) if not (ROOT / name).exists()] == []


def test_sections_referenced_in_messages_exist() -> None:
    sources = "".join(path.read_text(encoding="utf-8") for path in ROOT.glob("src/**/*.py"))
    named = set(re.findall(rf'"([A-Z][\w ]+)" in ({PAGE})', sources))
    assert named >= {("Deploying", "docs/replicated.md"), ("When answers differ", "docs/replicated.md")}
    for heading, page in named:
        assert heading.lower().replace(" ", "-") in anchors(ROOT / page), f"{page} has no section {heading}"


def test_releases_are_listed_by_number_and_commit_with_the_newest_first() -> None:
    changelog, upgrades = ((ROOT / name).read_text(encoding="utf-8") for name in ("CHANGELOG.md", "docs/upgrades.md"))
    assert re.findall(r"^## \d\S+ \((\w+)\)$", changelog, re.MULTILINE) == releases()[::-1]
    assert re.search(r"the last release, \S+ \((\w+)\)", upgrades)[1] == releases()[-1]
    assert re.findall(rf"(?<![(g-])(?:{'|'.join(releases())})", changelog + upgrades) == [], "a commit lacks its number"


def test_only_upgrade_pages_mention_release_commits() -> None:
    for page in {ROOT / "README.md", *ROOT.glob("docs/*.md")} - {ROOT / "docs/upgrades.md"}:
        shown = LINK.sub("]", page.read_text(encoding="utf-8"))
        assert [commit for commit in releases() if commit in shown] == [], page.name


def test_docs_never_install_tenure_from_pypi() -> None:
    """tenure is not on PyPI, so pip would find nothing, or an unrelated package."""
    by_name = re.compile(r"tenure\[[a-z,]+\](?! @)|pip install ['\"]?tenure\b(?!\S* @)")
    assert [page.name for page in PAGES if by_name.search(page.read_text(encoding="utf-8"))] == []


@pytest.mark.parametrize("name", ["README.md", "docs/index.md"])
def test_page_list_matches_the_site_navigation(name: str) -> None:
    navigation = (ROOT / "mkdocs.yml").read_text(encoding="utf-8").partition("\nnav:\n")[2].partition("- Internals:")[0]
    in_site = re.findall(r"^ {2}- ([\w ]+):$|^ {6,}- (?:Overview: )?([a-z-]+\.md)$", navigation, re.MULTILINE)
    text = (ROOT / name).read_text(encoding="utf-8")
    listing = text[text.index("**Start") : text.index("**Develop tenure")]
    assert re.findall(r"\*\*([\w ]+):?\*\*|\]\((?:docs/)?([a-z-]+\.md)\)", listing) == in_site
    assert {"index.md", *(page for _, page in in_site if page)} == {page.name for page in ROOT.glob("docs/*.md")}


@pytest.mark.parametrize("page", sorted(ROOT.glob("docs/reference/*.md")), ids=lambda page: page.name)
def test_reference_page_states_its_subject_and_source_files(page: Path) -> None:
    """In the repository, the rest of such a page is only a list of directives."""
    _, subject, source, *_ = page.read_text(encoding="utf-8").split("\n\n")
    folder, *files = re.findall(r"`(.*?)`", source)
    assert subject.endswith(".")
    assert files
    assert [name for name in files if not (ROOT / folder / name).exists()] == []
