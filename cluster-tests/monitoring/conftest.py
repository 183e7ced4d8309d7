"""The tests need the Debian package `prometheus`, which the runner installs."""

import shutil

import pytest


@pytest.fixture(scope="session", autouse=True)
def tools():
    for tool in ["prometheus", "promtool"]:
        if not shutil.which(tool):
            pytest.skip(f"{tool} is not installed")
