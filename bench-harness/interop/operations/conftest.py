import pytest
from support import Application, run, until


@pytest.fixture(scope="session", autouse=True)
def registered():
    """Apache's broker reports its start even if its first registration has failed."""
    until("the broker's registration", lambda: run("topicRoute", "-t", "TBW102").returncode == 0)


@pytest.fixture(scope="session")
def java():
    application = Application()
    yield application
    application.close()
