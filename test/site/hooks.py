"""MkDocs hooks that build the site from pages which are written to be read in the repository."""

import logging
import posixpath
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

log = logging.getLogger("mkdocs.hooks")

INDEX = "README.md"
LINK = re.compile(r"(?<=\]\()([^)#\s:]+)(?=[)#])")
ITEM = re.compile(r"([-*]|\d+\.) +")
CODE = re.compile(r"`[^`]+`")
INLINE_CODE = re.compile(r"<code>([^<\n]+)</code>")
WORD = re.compile(r"\S+")
SEPARATOR = re.compile(r"(?<=[./_])")
LONG_WORD = 32


def on_config(config: MkDocsConfig) -> None:
    """Makes each section of the index a section of the navigation. A page is listed where it is first linked."""
    nav: list[dict[str, str | list[str]]] = [{"Overview": INDEX}]
    seen: set[str] = set()
    for section in Path(config.docs_dir, INDEX).read_text(encoding="utf-8").split("\n## ")[1:]:
        title, _, text = section.partition("\n")
        pages = [p for p in dict.fromkeys(LINK.findall(text)) if p not in seen and not p.startswith("../")]
        seen.update(pages)
        if pages:
            nav.append({title: pages})
    config.nav = nav


def on_files(files: Files, config: MkDocsConfig) -> None:
    files.append(File("site.css", str(Path(__file__).parent), config.site_dir, config.use_directory_urls))


def on_page_content(html: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    """Keeps each word of inline code on one line. Browsers would otherwise break `audit-log.gap` at its hyphen."""

    def wrap(code: re.Match[str]) -> str:
        return "<code>" + WORD.sub(unbroken, code[1]) + "</code>"

    return INLINE_CODE.sub(wrap, html)


def unbroken(word: re.Match[str]) -> str:
    """A word that would crowd out the rest of a table may break, but only after a dot, a slash or an underscore."""
    parts = SEPARATOR.split(word[0]) if len(word[0]) > LONG_WORD else [word[0]]
    return "<wbr>".join(f'<span class="word">{part}</span>' for part in parts)


def on_page_markdown(markdown: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    path = page.file.src_uri

    def link(match: re.Match[str]) -> str:
        target = posixpath.normpath(posixpath.join("docs", posixpath.dirname(path), match[0]))
        if target.startswith("docs/"):
            return match[0]
        if not Path(config.docs_dir).parent.joinpath(target).exists():
            log.warning("%s links to %s, which does not exist", path, match[0])
        return str(config.extra["source"]) + target

    return "\n".join(line if fenced else LINK.sub(link, line) for line, fenced in from_github(markdown))


def from_github(markdown: str) -> list[tuple[str, bool]]:
    """Translates GitHub's Markdown to MkDocs'. Returns the lines, each with whether it is in a code block.

    MkDocs needs four spaces for each level of a list, and a blank line around list items that hold blocks.
    """
    lines: list[tuple[str, bool]] = []
    items: list[int] = []  # the column at which the text of each open list item starts
    fenced = after_block = False
    for line in markdown.split("\n"):
        text = line.lstrip(" ")
        column = len(line) - len(text)
        if not text:
            lines.append(("", fenced))
            continue
        depth = len(items)
        while not fenced and items and column < items[-1]:
            items.pop()
        line = "    " * len(items) + line[items[-1] if items else 0 :]
        fence = text.startswith("```")
        item = None if fenced else ITEM.match(text)
        if not fenced and (fence or after_block or (item and depth <= len(items))):
            lines.append(("", False))
        if fence:
            line = line.replace("```text output", '```text title="Output"')
        elif item:
            items.append(column + item.end())
        elif not fenced and text.startswith("|"):
            line = CODE.sub(lambda code: code[0].replace("\\|", "|"), line)
        lines.append((line, fenced or fence))
        after_block = fenced and fence
        fenced = fenced != fence
    return lines
