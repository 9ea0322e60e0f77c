"""A pytest plugin for the interop suites. It rejects a `-k` expression in which a word selects no test."""

import pytest
from selection import unused_by_pattern


def pytest_collection_finish(session: pytest.Session) -> None:
    keywords = [keyword for item in session.items for keyword in item.keywords]
    unused = list(unused_by_pattern(session.config.getoption("keyword"), keywords))
    # A file that cannot be imported has no tests, and its own error says more.
    if unused and not session.testsfailed:
        raise pytest.UsageError(f"these words of -k select no test: {', '.join(unused)}")
