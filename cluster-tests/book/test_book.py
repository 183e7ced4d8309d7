"""The manual as a book: it has every page, its links resolve, and its search finds the right pages."""

import json
import subprocess
import sys
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urljoin, urlsplit

import pytest

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
# The page of the first result.
SEARCHES = {"backup": "operate/backup-and-restore", "wss": "use/mqtt", "CONNACK 3": "operate/troubleshooting"}


class Page(HTMLParser):
    def __init__(self, file: Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.links: list[str] = []
        self.feed(file.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.anchors |= {value for name, value in attrs if name == "id" and value}
        self.links += [value for name, value in attrs if name in {"href", "src"} and value]


@pytest.fixture(scope="module")
def book(tmp_path_factory):
    directory = tmp_path_factory.mktemp("book")
    done = subprocess.run([sys.executable, ROOT / "deploy/book/build.py", directory], capture_output=True, text=True, check=False)
    # mdBook only warns about text such as <NAME>, which a browser hides.
    assert done.returncode == 0 and "WARN" not in done.stderr, done.stderr
    return directory / "html"


@pytest.fixture(scope="module")
def found(book):
    command = ["node", HERE / "search.mjs", (book / "index.html").as_uri(), *SEARCHES]
    return json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)


def test_the_table_of_contents_has_every_page_of_the_manual(book):
    pages = {str(page.relative_to(ROOT).with_suffix(".html")) for page in (ROOT / "node/docs").rglob("*.md")}
    assert pages and pages - set(Page(book / "toc.html").links) == set()


def test_every_link_leads_to_a_file_and_an_anchor_of_the_book(book):
    pages = {file: Page(file) for file in book.rglob("*.html")}
    broken, checked = [], 0
    for file, page in pages.items():
        for link in page.links:
            url = urlsplit(urljoin(file.as_uri(), link))
            if url.scheme != "file":
                continue
            target, anchor = Path(unquote(url.path)), unquote(url.fragment)
            exists = target.is_relative_to(book) and target.is_file()
            if not exists or (anchor and (target not in pages or anchor not in pages[target].anchors)):
                broken.append(f"{file.relative_to(book)}: {link}")
            checked += 1
    assert checked > len(pages) and broken == []


def test_no_page_or_asset_is_hidden(book):
    """actions/upload-pages-artifact leaves out every file and directory whose name begins with a dot."""
    assert [path.relative_to(book) for path in book.rglob(".*") if path.name != ".nojekyll"] == []


@pytest.mark.parametrize("query", SEARCHES)
def test_search_finds_the_page(book, found, query):
    pages = [Path(unquote(urlsplit(link).path)) for link in found[query]["links"]]
    assert pages[:1] == [book / f"node/docs/{SEARCHES[query]}.html"], pages
    assert query.lower() in found[query]["opened"].lower()
