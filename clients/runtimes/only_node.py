"""A plugin of pytest that selects the tests of clients/tests that run Node.js."""

import re

import pytest


def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    items[:] = [test for test in items if "node" in test.fixturenames or re.search("typescript|node", test.name)]
