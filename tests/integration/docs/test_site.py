"""The site builds as with `make docs`, and its API reference covers every public name."""

import functools
import html
import http.server
import json
import re
import subprocess
import sys
import threading
from pathlib import Path

import griffe
import pytest
from tests.harness.processes import plain
from tests.harness.skips import installed
from tests.harness.waiting import HANG_S
from tests.surface.python_names import documented_modules, exported, public_modules

from .documents import ROOT, commands, parsed

pytest.importorskip("mkdocs", reason="only the default interpreter has the documentation tools")

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

IN_PROSE = {"tenure.__version__"}
# Lists the words of code in tables that continue on another line.
BROKEN_WORDS = """() => [...document.querySelectorAll("table code")].flatMap(code => {
    const text = code.firstChild, range = new Range();
    return [...(text.data ?? "").matchAll(/\\w+/g)].filter(word => {
        range.setStart(text, word.index);
        range.setEnd(text, word.index + word[0].length);
        return new Set([...range.getClientRects()].filter(box => box.width).map(box => box.top)).size > 1;
    }).map(word => word[0]);
})"""


def build(settings: Path, site: Path) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "mkdocs", "build", "--config-file", str(settings), "--site-dir", str(site)]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


@pytest.fixture(scope="module")
def site(tmp_path_factory) -> Path:
    folder = tmp_path_factory.mktemp("site")
    done = build(ROOT / "mkdocs.yml", folder)
    assert done.returncode == 0, done.stderr
    return folder


@pytest.fixture(scope="module")
def shown(site) -> set[str]:
    """The dotted names that have a heading in a reference."""
    pages = [*site.glob("reference/*.html"), site / "internals" / "reference.html"]
    text = "".join(page.read_text(encoding="utf-8") for page in pages)
    return set(re.findall(r'<h\d id="(tenure[\w.]*)"', text))


@pytest.fixture(scope="module")
def tab(site):
    """A browser tab whose base URL is the site."""
    playwright = pytest.importorskip("playwright.sync_api")
    options = ["--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--no-proxy-server"]
    chromium, handler = installed("chromium"), functools.partial(http.server.SimpleHTTPRequestHandler, directory=site)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server, playwright.sync_playwright() as driver:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            browser = driver.chromium.launch(executable_path=chromium, args=options, env=plain())
            page = browser.new_page(
                base_url=f"http://127.0.0.1:{server.server_port}/", permissions=["clipboard-read", "clipboard-write"]
            )
            page.set_default_timeout(1000 * HANG_S)
            yield page
        finally:
            server.shutdown()


@pytest.mark.uninstrumented
def test_copy_button_copies_only_the_commands(tab):
    tab.goto("backup.html")
    blocks = [block for block in parsed("docs/backup.md") if block.language == "console"]
    assert any("\nsmall\n" in block.text for block in blocks)  # one of them shows output
    for block, button in zip(blocks, tab.locator(".highlight:has(.gp) button").all(), strict=True):
        button.click()
        assert tab.evaluate("navigator.clipboard.readText()").splitlines() == commands([block])


@pytest.mark.uninstrumented
@pytest.mark.parametrize("width", [1280, 390])
def test_tables_keep_names_whole_without_widening_the_page(tab, width):
    tab.set_viewport_size({"width": width, "height": 900})
    for name in ("settings", "configuration", "monitoring", "operations"):
        tab.goto(f"{name}.html")
        assert tab.evaluate(BROKEN_WORDS) == [], name
        assert tab.evaluate("document.documentElement.scrollWidth") <= width, name


def test_the_reference_has_every_public_name(shown):
    tree = griffe.load("tenure", search_paths=[ROOT / "src"], allow_inspection=False)
    modules = public_modules(tree, documented_modules(ROOT))
    homes = {}  # where each public name is defined
    for module in modules:
        for name in exported(module):
            one = module[name]
            homes[f"{module.path}.{name}"] = one.canonical_path
            for member in [*one.members, *one.overloads] if one.is_class else []:
                if not member.startswith("_"):
                    homes[f"{module.path}.{name}.{member}"] = f"{one.canonical_path}.{member}"
    assert {"tenure.open", "tenure.Store.close"} <= homes.keys()
    # A name that several modules export is shown once.
    inherited = {path.replace("tenure.Store.", "tenure.KeyValue.") for path in shown}
    covered = {homes[path] for path in homes.keys() & (shown | inherited | IN_PROSE)}
    assert [path for path, home in homes.items() if home not in covered] == []


def test_api_reference_lists_inherited_and_compiled_but_not_private_methods(shown):
    assert shown >= {f"tenure.Store.{name}" for name in ("get", "set", "limit", "every", "close", "__getitem__")}
    assert "tenure.coordinator.KeyValueMachine.get" in shown  # its stub has only overloads
    assert not shown & {"tenure.Store.__iter__", "tenure.machine.refuse"}
    assert any(name.endswith(".JsonValues.get") for name in shown)


def test_search_index_includes_pages_and_signatures(site):
    index = json.loads((site / "search" / "search_index.json").read_text(encoding="utf-8"))
    places = {entry["location"] for entry in index["docs"]}
    assert places >= {"guarantees.html#leases", "reference/store.html#tenure.connect"}


def test_no_page_is_too_large_for_a_browser(site):
    assert [page.name for page in site.rglob("*.html") if page.stat().st_size > 800_000] == []


def test_asyncio_method_links_to_its_blocking_counterpart(site):
    assert 'href="store.html#tenure.Store.get"' in (site / "reference" / "asyncio.html").read_text(encoding="utf-8")


def test_reference_shows_the_return_types_of_get(site):
    page = (site / "reference" / "store.html").read_text(encoding="utf-8")
    section = page.partition('id="tenure.Store.get"')[2].partition("<h3")[0]
    text = html.unescape(re.sub(r"<[^>]*>", "", section))
    assert re.findall(r"-> (.*)", text) == ["bytes | None", "bytes | T"]


def test_site_loads_no_external_resources(site):
    for page in site.rglob("*.html"):
        assert not re.search(r'<(?:script|link|img)[^>]*="(?:https?:)?//', page.read_text(encoding="utf-8")), page


def test_escaped_pipe_in_a_table_renders_without_a_backslash(site):
    assert "fish_source tenure | source" in html.unescape((site / "command-line.html").read_text(encoding="utf-8"))


@pytest.mark.parametrize(
    ("link", "complaint"),
    [("#title", None), ("missing.md", "the target is not found"), ("#missing", "there is no such anchor")],
)
def test_a_broken_link_fails_the_build(link, complaint, tmp_path):
    (tmp_path / "docs").mkdir()
    (tmp_path / "docs" / "index.md").write_text(f"# Title\n\n[link]({link})\n")
    settings = tmp_path / "mkdocs.yml"
    settings.write_text(f"INHERIT: {ROOT / 'mkdocs.yml'}\nnav: [index.md]\nhooks: []\n")
    done = build(settings, tmp_path / "site")
    assert (done.returncode == 0) == (complaint is None), done.stderr
    assert (complaint or "") in done.stderr
