#!/usr/bin/env python3
"""Fails if a Markdown page in a folder has a relative link to something that the folder lacks: links.py FOLDER

It does not look for the heading that a link names. The pages are those of the checkout, where tidy does that.
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import unquote, urlsplit

CODE = re.compile(r"^ *```.*?^ *```|`[^`\n]*`", re.MULTILINE | re.DOTALL)
# The three forms: [text](target), a line "[name]: target", and an attribute in HTML.
LINK = re.compile(r"""(?:\]\(|^\[[^\]\n]+\]: +|\b(?:src|href)=")([^\s)"]+)""", re.MULTILINE)


def dead_links(root: Path, page: Path) -> Iterator[str]:
    """Yields the place and the target of each dead link of a page."""
    prose = CODE.sub(lambda code: "\n" * code[0].count("\n"), page.read_text(encoding="utf-8"))
    for link in LINK.finditer(prose):
        address = urlsplit(link[1])
        if address.scheme or address.netloc:
            continue
        target = (page.parent / unquote(address.path)).resolve()
        if not (target.is_relative_to(root) and target.exists()):
            line = prose.count("\n", 0, link.start()) + 1
            yield f"{page.relative_to(root)}:{line}: {link[1]}"


def main() -> None:
    root = Path(sys.argv[1]).resolve()
    pages = sorted(root.rglob("*.md"))
    if not pages:
        sys.exit(f"{root} has no pages; name the folder of the unpacked archive")
    dead = [f"  {link}" for page in pages for link in dead_links(root, page)]
    if dead:
        advice = "Mend each link, or add its file to git. deploy/package/archive.sh names what else is left out."
        sys.exit("\n".join(["These links lead to nothing in the archive:", *dead, advice]))


if __name__ == "__main__":
    main()
