"""One request by both bindings: gRPC, and the JSON that its `google.api.http` option says.

Used by `json_rules.py`; the messages, limits and paths are those of the official SDK, so nothing of the server's own
descriptors is believed.
"""

import json
import re
import socket
import ssl
from urllib.parse import quote

import grpc
import rig
from google.api import annotations_pb2
from google.protobuf import json_format, message_factory

from yandex.cloud import validation_pb2
from yandex.cloud.endpoint import api_endpoint_service_pb2 as endpoint
from yandex.cloud.iam.v1 import iam_token_service_pb2 as iam
from yandex.cloud.iot.broker.v1 import broker_data_service_pb2, broker_service_pb2
from yandex.cloud.iot.devices.v1 import (
    device_data_service_pb2,
    device_service_pb2,
    registry_data_service_pb2,
    registry_service_pb2,
)
from yandex.cloud.operation import operation_service_pb2

MODULES = [
    registry_service_pb2,
    device_service_pb2,
    broker_service_pb2,
    registry_data_service_pb2,
    device_data_service_pb2,
    broker_data_service_pb2,
    operation_service_pb2,
    endpoint,
    iam,
]
METHODS = {
    f"{service.name}.{method.name}": method
    for module in MODULES
    for service in module.DESCRIPTOR.services_by_name.values()
    for method in service.methods
}
# What each code of gRPC is in HTTP.
STATUS = {
    "OK": 200,
    "INVALID_ARGUMENT": 400,
    "FAILED_PRECONDITION": 400,
    "UNAUTHENTICATED": 401,
    "PERMISSION_DENIED": 403,
    "NOT_FOUND": 404,
    "ALREADY_EXISTS": 409,
    "ABORTED": 409,
    "RESOURCE_EXHAUSTED": 429,
    "UNIMPLEMENTED": 501,
    "UNAVAILABLE": 503,
}


# As an ID of the service looks, and nobody's.
NOBODY = "are00000000000000000"


def new(descriptor):
    return message_factory.GetMessageClass(descriptor)()


def option(descriptor, name):
    return descriptor.GetOptions().Extensions[getattr(validation_pb2, name)]


def binding(name):
    """Verb, template and whether the body has fields; None for a method without JSON."""
    rule = METHODS[name].GetOptions().Extensions[annotations_pb2.http]
    verb = rule.WhichOneof("pattern")
    return (verb.upper(), getattr(rule, verb), rule.body == "*") if verb else None


class Outcome:
    """A code by its name, the message of an error, the message of an answer."""

    def __init__(self, code, text="", answer=None):
        self.code, self.text, self.answer = code, text, answer

    def __eq__(self, other):
        return (self.code, self.text, self.answer) == (other.code, other.text, other.answer)

    def __repr__(self):
        return f"{self.code} {self.text} {self.answer or ''}"


class Door:
    """Both bindings of one node for one caller."""

    def __init__(self, cluster, node=0, token=None):
        self._channel = rig.channel(cluster, node, token)
        self._session = rig.direct()
        self._session.verify = cluster.ca
        self._host = cluster.apis[node].address
        self._base = f"https://{self._host}"
        self._token = token
        if token is not None:
            self._session.headers["Authorization"] = f"Bearer {token}"

    def grpc(self, name, request=None):
        """By gRPC; `request` is a message or its JSON in snake_case."""
        method = METHODS[name]
        message = parsed(name, request)
        call = self._channel.unary_unary(
            f"/{method.containing_service.full_name}/{method.name}",
            request_serializer=lambda one: one.SerializeToString(),
            response_deserializer=type(new(method.output_type)).FromString,
        )
        try:
            return Outcome("OK", answer=call(message, timeout=rig.CALL_SECONDS))
        except grpc.RpcError as error:
            return Outcome(error.code().name, error.details())

    def raw(self, path, data):
        """By gRPC, whatever bytes."""
        call = self._channel.unary_unary(path, request_serializer=bytes, response_deserializer=bytes)
        try:
            return Outcome("OK", answer=call(data, timeout=rig.CALL_SECONDS))
        except grpc.RpcError as error:
            return Outcome(error.code().name, error.details())

    def http(self, verb, path, body=None, **named):
        """One request of HTTP as it is; a body that is no text is written as JSON."""
        data = body if isinstance(body, (bytes, str, type(None))) else json.dumps(body)
        data = data.encode() if isinstance(data, str) else data
        return self._session.request(verb, self._base + path, data=data, timeout=rig.CALL_SECONDS, **named)

    def begin(self, verb, path, length):
        """The head of a request without its body, and what is answered to it."""
        host, port = self._host.split(":")
        context = ssl.create_default_context(cafile=self._session.verify)
        with socket.create_connection((host, int(port)), timeout=rig.CALL_SECONDS) as plain:
            with context.wrap_socket(plain, server_hostname=host) as secure:
                head = f"{verb} {path} HTTP/1.1\r\nHost: {self._host}\r\nContent-Length: {length}\r\n"
                bearer = f"Authorization: Bearer {self._token}\r\n" if self._token else ""
                secure.sendall(f"{head}{bearer}\r\n".encode())
                return secure.recv(4096).decode()

    def json(self, name, request=None):
        """By JSON, with what the method's binding makes of the request."""
        verb, template, has_body = binding(name)
        message = parsed(name, request)
        fields = json_format.MessageToDict(message)
        path = template
        for field in re.findall(r"\{(\w+)\}", template):
            descriptor = METHODS[name].input_type.fields_by_name[field]
            path = path.replace(f"{{{field}}}", quote(str(fields.pop(descriptor.json_name, "")), safe=""))
        if not has_body and fields:
            path += "?" + "&".join(f"{key}={quote(str(value), safe='')}" for key, value in fields.items())
        response = self.http(verb, path, fields if has_body else None)
        return self.outcome(name, response)

    def outcome(self, name, response):
        found = response.json()
        assert response.headers["Content-Type"] == "application/json"
        if response.status_code == 200:
            return Outcome("OK", answer=json_format.ParseDict(without_empty(found), new(METHODS[name].output_type)))
        assert set(found) == {"code", "message", "details"}, found
        (code,) = [code.name for code in grpc.StatusCode if code.value[0] == found["code"]]
        assert response.status_code == STATUS[code], f"{response.status_code} for {code}"
        return Outcome(code, found["message"])

    def both(self, name, request=None):
        """Both, which must be equal: code, HTTP's status for it, message, and the answer where there is one."""
        by_grpc = self.grpc(name, request)
        if binding(name):
            by_json = self.json(name, request)
            assert by_json == by_grpc, f"{name} by JSON: {by_json}; by gRPC: {by_grpc}"
        return by_grpc

    def close(self):
        self._channel.close()
        self._session.close()


def without_empty(found):
    """The service writes `Empty` in an `Any` with a `value`, and Python's parser knows it without one only."""
    inner = found.get("response")
    if isinstance(inner, dict) and inner.get("@type") == "type.googleapis.com/google.protobuf.Empty":
        assert inner["value"] == {}, found
        return {**found, "response": {"@type": inner["@type"]}}
    return found


def parsed(name, request):
    message = new(METHODS[name].input_type)
    if isinstance(request, dict):
        return json_format.ParseDict(request, message)
    return message if request is None else request


def base(name):
    """The least request that keeps all limits."""
    message = new(METHODS[name].input_type)
    for field in message.DESCRIPTOR.fields:
        if option(field, "required"):
            setattr(message, field.name, NOBODY)
        if field.name == "password" and (option(field, "length")):
            message.password = rig.PASSWORD
    for oneof in message.DESCRIPTOR.oneofs:
        if option(oneof, "exactly_one"):
            setattr(message, oneof.fields[0].name, NOBODY)
    return message
