"""Prepares Markdown for a page that is not beside the files to which it links."""

import re

from .common import DOCUMENTS, ROOT, Release

# A label can hold one level of brackets, as that of a link to `[POLICY DENIED]` does.
RELATIVE_LINK = re.compile(r"(!?)\[((?:[^][]|\[[^][]*\])*)\]\((?!\w+:)([^)\s]+)\)")


def absolute(text: str, file: str, links_to: str) -> str:
    """`text` is from `file` at the top of the repository, whose files are shown below `links_to`."""

    def rewritten(link: re.Match[str]) -> str:
        picture, label, target = link.groups()
        path = file + target if target.startswith("#") else target
        # Without the query, GitHub answers with a page around the picture.
        query = "?raw=true" if picture else ""
        return f"{picture}[{label}]({links_to.rstrip('/')}/{path}{query})"

    return RELATIVE_LINK.sub(rewritten, text)


def package_page(release: Release) -> str:
    """The README for npm and PyPI. Without an address, links become text and pictures are left out."""
    text = (ROOT / "README.md").read_text(encoding="utf-8")
    if release.links_to:
        return absolute(text, "README.md", release.links_to)
    text = RELATIVE_LINK.sub(lambda link: "" if link[1] else link[2], text)
    return f"{text}\nThe manual is installed with the program, in `{DOCUMENTS}`.\n"
