"""InfluxDB 1.x as the distribution installs it, on loopback and without its usage reports."""

import contextlib
import http.client
import json
import shutil
import tempfile
import urllib.parse
from pathlib import Path
from typing import Any

from support.polling import until
from support.ports import free_port
from support.processes import ProcessGroup

from .received import unavailable

SECONDS = 60
# Debian's build has the second key instead of the first.
CONFIG = """
reporting-disabled = true
reporting-enabled = false
bind-address = "127.0.0.1:{backup_port}"
meta = {{ dir = "{directory}/meta" }}
data = {{ dir = "{directory}/data", wal-dir = "{directory}/wal", query-log-enabled = false }}
monitor = {{ store-enabled = false }}
http = {{ bind-address = "127.0.0.1:{port}", log-enabled = false }}
"""


class InfluxDb:
    def __init__(self) -> None:
        self.program = shutil.which("influxd") or unavailable("InfluxDB is not installed")
        self.port = free_port()
        self.address = f"127.0.0.1:{self.port}"
        self.directory = Path(tempfile.mkdtemp(prefix="influxdb-"))
        self.processes = ProcessGroup(self.directory / "log")

    def start(self) -> None:
        config = self.directory / "influxdb.conf"
        config.write_text(CONFIG.format(directory=self.directory, port=self.port, backup_port=free_port()))
        self.processes.spawn([self.program, "run", "-config", config], environment={})
        until(lambda: f"InfluxDB starts: {self.processes.output()}", self._is_up, SECONDS, 0.05)

    def close(self) -> None:
        self.processes.close()
        shutil.rmtree(self.directory, ignore_errors=True)

    def query(self, statement: str, database: str = "") -> list[dict[str, Any]]:
        """The rows of all series, with times in nanoseconds."""
        parameters = urllib.parse.urlencode({"q": statement, "db": database, "epoch": "ns"})
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=SECONDS)) as connection:
            connection.request("POST", f"/query?{parameters}")
            (result,) = json.loads(connection.getresponse().read())["results"]
        assert "error" not in result and not result.get("partial"), f"{statement}: {result.get('error')}"
        return [dict(zip(one["columns"], row, strict=True)) for one in result.get("series", []) for row in one.get("values", [])]

    def _is_up(self) -> bool:
        with contextlib.suppress(OSError):
            self.query("SHOW DATABASES")
            return True
        return False
