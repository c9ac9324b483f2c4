"""Adapts the pages of docs/ to the site. They are written for the repository's own view."""

import html
import json
import posixpath
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page
from mkdocs.utils import get_relative_url

LINK = re.compile(r"\]\((?!\w+:|#)([^)\s]+)\)")
DIAGRAM = re.compile(r"^```mermaid\n.*?^```$", re.MULTILINE | re.DOTALL)
CHART = re.compile(r"^!\[.*\]\(\S+\.svg\)$", re.MULTILINE)
FRAME = '<div class="picture" markdown>\n\n\\g<0>\n\n</div>'
BLOCK = re.compile(r"^```\w+\n(.*?)^```$", re.MULTILINE | re.DOTALL)
# What follows a prompt, with the indented lines that continue it.
COMMAND = re.compile(r"^\$ (.*(?:\n  .*)*)", re.MULTILINE)
STYLE = "assets/stylesheets/site.css"
MERMAID = "assets/javascripts/mermaid.min.js"
# Pages for maintainers come last in a search.
BOOSTS = {"adr": 0.2}
# A row of the table of a waiting Pod's messages. Its first cell begins with a message.
MESSAGES = "waiting-pods"
ROW = re.compile(r"<tr>(\n<td>(<code>.*?)</td>(.*?)</tr>)", re.DOTALL)
TAG = re.compile(r"<[^>]*>")


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Adds the style sheet, and the library that the theme would load from another host."""
    root = Path(config.config_file_path).parent
    sources = {STYLE: "tools/site/site.css", MERMAID: "bin/site-tools/mermaid.min.js"}
    for name, source in sources.items():
        files.append(File.generated(config, name, abs_src_path=str(root / source)))
    return files


def copy_only_commands(block: re.Match[str]) -> str:
    """Lets the copy button of a block with prompts leave out the prompts and the output."""
    commands = "\n".join(COMMAND.findall(block[1]))
    if not commands:
        return block[0]
    value = html.escape(commands).replace("\n", "&#10;")
    return f'<div data-copy="{value}" markdown>\n\n{block[0]}\n\n</div>'


def on_page_markdown(
    markdown: str, page: Page, config: MkDocsConfig, files: Files
) -> str:
    """Leads links that leave docs/ to the repository, prepares blocks, and ranks the page."""
    page.meta["search"] = {"boost": BOOSTS.get(page.file.src_uri.split("/")[0], 1)}

    def rewrite(link: re.Match[str]) -> str:
        folder = posixpath.dirname(page.file.src_uri)
        target = posixpath.normpath(posixpath.join("docs", folder, link[1]))
        if target.startswith("docs/"):
            return link[0]
        return f"]({config.repo_url}/blob/main/{target})"

    markdown = BLOCK.sub(copy_only_commands, LINK.sub(rewrite, markdown))
    markdown, diagrams = DIAGRAM.subn(FRAME, CHART.sub(FRAME, markdown))
    if diagrams:
        source = get_relative_url(MERMAID, page.url)
        markdown += f'\n\n<script src="{source}"></script>\n'
    return markdown


def on_post_page(output: str, page: Page, config: MkDocsConfig) -> str:
    """Keeps the link to the repository from asking GitHub for its stars."""
    return output.replace(' data-md-component="source"', "")


def on_post_build(config: MkDocsConfig) -> None:
    """Makes each message of a waiting Pod a search result of its own, with its remedy."""
    site = Path(config.site_dir)
    page, index_file = site / f"{MESSAGES}.html", site / "search/search_index.json"
    index = json.loads(index_file.read_text())

    def add(row: re.Match[str]) -> str:
        anchor = f"row-{row.start()}"
        title, text = TAG.sub("", row[2]), TAG.sub("", row[3])
        location = f"{page.name}#{anchor}"
        result = {"location": location, "title": title, "text": text, "boost": 3}
        index["docs"].append(result)
        return f'<tr id="{anchor}" style="scroll-margin-top: 5rem">{row[1]}'

    page.write_text(ROW.sub(add, page.read_text()))
    index_file.write_text(json.dumps(index))
