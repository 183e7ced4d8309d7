"""What the Python test suites share: the MQTT client, the cluster launcher, polling and ports.

Standard library only: the benchmarks and the checks of released data run without the virtual environment.
"""
