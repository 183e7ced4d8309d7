"""A client of the API's JSON binding."""

import http.client
import json
import select
import ssl
import threading
import urllib.parse
from collections.abc import Mapping
from typing import Any

CALL_SECONDS = 120


class Api:
    """HTTPS to one node. Each thread has a connection of its own."""

    def __init__(self, address: str, token: str, ca_file: str) -> None:
        self.address, self.token = address, token
        self.context = ssl.create_default_context(cafile=ca_file)
        self._local = threading.local()

    def call(
        self,
        method: str,
        path: str,
        body: object = None,
        query: Mapping[str, object] | None = None,
        seconds: float = CALL_SECONDS,
    ) -> tuple[int, Any]:
        """The status and the decoded body. With an empty token the request has no Authorization header."""
        if query:
            path += "?" + urllib.parse.urlencode(query)
        connection = getattr(self._local, "connection", None)
        if connection is not None and _is_closed_by_server(connection):
            connection.close()
        if connection is None:
            connection = http.client.HTTPSConnection(self.address, context=self.context, timeout=seconds)
            self._local.connection = connection
        headers = {"Content-Type": "application/json"}
        if self.token:
            headers["Authorization"] = f"Bearer {self.token}"
        try:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read()
        except (OSError, http.client.HTTPException):
            self._local.connection = None
            connection.close()
            raise
        return response.status, json.loads(text) if text else {}

    def good(self, method: str, path: str, body: object = None, query: Mapping[str, object] | None = None) -> Any:
        """The body of a call that must succeed; for an operation, its response."""
        status, answer = self.call(method, path, body, query)
        assert status == 200 and "error" not in answer, f"{method} {path}: {status} {answer}"
        return answer.get("response", answer) if "done" in answer else answer

    def get(self, path: str, **query: object) -> Any:
        return self.good("GET", path, None, query)

    def registry(self, folder: str, name: str, **fields: object) -> Any:
        """Creates a registry."""
        return self.good("POST", "/iot-devices/v1/registries", {"folderId": folder, "name": name, **fields})

    def device(self, registry: str, name: str, **fields: object) -> Any:
        """Creates a device."""
        return self.good("POST", "/iot-devices/v1/devices", {"registryId": registry, "name": name, **fields})

    def broker(self, folder: str, name: str, **fields: object) -> Any:
        """Creates a broker."""
        return self.good("POST", "/iot-broker/v1/brokers", {"folderId": folder, "name": name, **fields})

    def aliases(self, device: str, aliases: Mapping[str, str]) -> Any:
        """Replaces the topic aliases of a device."""
        body = {"updateMask": "topicAliases", "topicAliases": aliases}
        return self.good("PATCH", f"/iot-devices/v1/devices/{device}", body)


def _is_closed_by_server(connection: http.client.HTTPConnection) -> bool:
    """A node closes idle connections, which makes them readable."""
    if connection.sock is None:
        return False
    poll = select.poll()
    poll.register(connection.sock, select.POLLIN)
    return bool(poll.poll(0))
