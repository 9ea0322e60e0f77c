import os
import shutil

import pytest
from playwright.sync_api import expect, sync_playwright
from servers import Servers
from support import PATIENCE_S, Application, run, until

expect.set_options(timeout=PATIENCE_S * 1000)


@pytest.fixture(scope="session", autouse=True)
def registered():
    """Apache's broker reports its start even if its first registration has failed."""
    until("the broker's registration", lambda: run("topicRoute", "-t", "TBW102").returncode == 0)


@pytest.fixture(scope="session")
def java():
    application = Application()
    yield application
    application.close()


@pytest.fixture
def servers(tmp_path):
    own = Servers(tmp_path)
    yield own
    own.close()


@pytest.fixture(scope="session")
def browser():
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=shutil.which(os.environ.get("CHROMIUM", "chromium")), timeout=PATIENCE_S * 1000)


@pytest.fixture
def page(browser):
    """A tab in which no script may fail, no policy be violated, and nothing be fetched from elsewhere."""
    tab, faults = browser.new_page(viewport={"width": 1280, "height": 800}), []
    tab.set_default_timeout(PATIENCE_S * 1000)
    tab.on("pageerror", faults.append)
    tab.on("console", lambda line: line.type == "error" and "Failed to load resource" not in line.text and faults.append(line.text))
    tab.on("request", lambda request: request.url.startswith("http://127.") or faults.append(request.url))
    yield tab
    tab.close()
    assert faults == []
