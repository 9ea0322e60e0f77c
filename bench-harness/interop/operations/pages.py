"""Ways to find things in the console's pages."""

import os

from support import console_url

MARKUP = "<img/src=x/onerror=window.hit=1>"


def visit(page, place, console=None):
    page.goto(f"{console or console_url()}#/{place}")


def picture(page, name):
    if "SCREENSHOTS" in os.environ:
        page.screenshot(path=f"{os.environ['SCREENSHOTS']}/{name}.png", full_page=True)


def tile(page, name):
    return page.locator(".tile").filter(has=page.get_by_text(name, exact=True)).locator("b")


def row(page, name):
    return page.get_by_role("row").filter(has=page.get_by_role("link", name=name, exact=True))
