import pytest
from support import Application


@pytest.fixture(scope="session")
def java():
    application = Application()
    yield application
    application.close()
