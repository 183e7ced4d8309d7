"""The test runner behind `cluster-tests/run`."""
