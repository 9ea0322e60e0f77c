"""Ways to find things in the console's pages."""

import os

from playwright.sync_api import Locator, Page, expect
from support import WORK, console_url

MARKUP = "<img/src=x/onerror=window.hit=1>"


def visit(page, place, console=None):
    page.goto(f"{console or console_url()}#/{place}")


def picture(page, name):
    if "SCREENSHOTS" in os.environ:
        page.screenshot(path=f"{os.environ['SCREENSHOTS']}/{name}.png", full_page=True)


def tile(page, name):
    return page.locator(".tile").filter(has=page.get_by_text(name, exact=True)).locator("b")


def row(page, name):
    return page.locator("tr:not(.details)").filter(has=page.get_by_role("link", name=name, exact=True))


def press(scope, name):
    scope.get_by_role("button", name=name, exact=True).click()


def download(page, scope, name):
    with page.expect_download() as started:
        press(scope, name)
    return started.value.path()


def follow(link):
    """For a link in a table that refreshes. A redraw between the press and the release of the mouse would lose the click."""
    expect(link).to_be_visible()
    link.evaluate("(it) => it.click()")


def dialog(page):
    return page.locator("dialog[open]").last


def status(page):
    return page.get_by_role("status").first


def log_in(page, password=None, user="admin"):
    page.locator("#account").click()
    dialog(page).get_by_label("User").fill(user)
    dialog(page).get_by_label("Password").fill(password or (WORK / "store/config/consolePassword").read_text().strip())
    press(dialog(page), "Log in")
    expect(page.locator("#account")).to_have_text(f"Log out {user}")
    expect(page.locator("dialog")).to_have_count(0)  # The page is drawn again when the dialog goes.


def assert_no_markup(page):
    assert page.locator("main img, dialog img").count() == 0 and page.evaluate("window.hit") is None


def submit(page: Page, verb: str, values: dict[str, str]) -> None:
    for label, value in values.items():
        dialog(page).get_by_label(label).fill(value)
    press(dialog(page), verb)


def line(page: Page, scope: str, words: str) -> Locator:
    return page.locator(scope).get_by_role("row").filter(has=page.get_by_text(words, exact=True))


def pictures(page, name):
    """The page as it is, on a phone, and in Chinese."""
    views(page, name)
    press(page, "中文")
    expect(page.locator("html")).to_have_attribute("lang", "zh-CN")
    expect(page.locator(".tile").first).to_be_visible()
    picture(page, f"{name}-chinese")


def plotted(page):
    """The first line of the page's first chart, as the start, the end and the value of each step."""
    times, values, *_ = page.locator(".chart").first.evaluate("(it) => it.plot.data")
    points = [point for point in zip(times, values, strict=True) if point[1] is not None]
    return [(start, end, value) for (start, value), (end, _) in zip(points[::2], points[1::2], strict=True)]


def charted_messages(page):
    return round(sum((end - start) * rate for start, end, rate in plotted(page)))


def views(page, name):
    """The page with its open dialog, wide and narrow."""
    picture(page, name)
    page.set_viewport_size({"width": 390, "height": 800})
    picture(page, f"{name}-narrow")
    page.set_viewport_size({"width": 1280, "height": 800})
