"""Every method that changes an object leaves the fields that it does not name. The descriptors supply methods and fields."""

import re
from collections import defaultdict

import grpc
import pytest
from full_objects import ACCESS, BROKERS, DEVICES, INTEGRATIONS, KINDS, MASK, REGISTRIES, STREAMS, factory_of, has_parts

# These read, or add or delete a whole object.
WHOLE_OBJECTS = re.compile(r"\.(Get|List|Create|Add|Delete)\w*$")
# By service, without its package.
WITHOUT_SETTINGS = {
    "AccessService": "CheckAccess TestIssuer",
    "BackupService": "Follow Confirm ConfirmFollower",
    "BrokerDataService": "Publish",
    "ClientService": "DisconnectClient Explain",
    "ClusterService": "Finalize Verify SkipDamaged RecoverDataGroup Evacuate Rebalance RemoveMember Drain Undrain Leave",
    "DeviceDataService": "Publish",
    "IamTokenService": "Revoke",
    "IntegrationService": "Test TryTransform SendRetained SkipMessages ReplayDeadLetters PurgeDeadLetters",
    "OidcService": "Exchange",
    "OperationService": "Cancel",
    "RegistryDataService": "Publish",
    "StreamService": "StartReplay CancelReplay",
    "TokenService": "Revoke",
    "TopicService": "Publish Tail",
}
REPLACING = {
    f"{ACCESS}.ImportUsers": "each item is a complete user, as an export has it",
    f"{STREAMS}.SetReader": "a reader has one setting, its position",
    "mainstay.v1.ClusterService.SetLogLevel": "it has one setting, the filter",
    "mainstay.v1.FleetService.Apply": "a file describes complete objects; test_apply*.py covers what it may remove",
    "mainstay.v1.FleetService.Import": "each item is a complete resource, as an export has it",
}
REPLACING_WITHOUT_MASK = {
    **dict.fromkeys(
        [f"{one}.Update" for one in (BROKERS, REGISTRIES, DEVICES)], "Yandex IoT Core defines an empty mask as all fields"
    ),
    f"{ACCESS}.SetRoute": "Protobuf does not send false, so a request that closes a route would otherwise leave it open",
}
# A method that takes only the key of an object, and the field that it changes.
ONE_FIELD = [
    ("registry", {f"{REGISTRIES}.Disable": "status", f"{REGISTRIES}.Enable": "status"}),
    ("webhook", {f"{INTEGRATIONS}.Pause": "paused", f"{INTEGRATIONS}.Resume": "paused"}),
    ("issuer of certificates", {f"{ACCESS}.RevokeCertificates": "revoked_certificates"}),
]
NOT_SETTINGS = {
    "update_mask": "it selects the fields",
    "keep_password_ids": "it modifies `passwords`",
    "listener": "it selects a route, as `server_name` does",
    "user.anonymous": "it cannot be changed",
    "user.from_last_login.rules": "the API ignores it",
    "user.from_last_login.attributes": "the API ignores it",
    "kafka.topic": "a connection has none",
    **dict.fromkeys(["spec.jwt.jwks_restricted", "spec.http.restricted", "spec.mqtt.restricted"], "it records who chose the URL"),
}
SECRET = re.compile(r"\.(password|bearer_token|signing_secret|client_key|headers)$")
# With another value in one of these, a stored secret could reach another server.
EXPOSING = re.compile(r"\.(url|bootstrap_servers|ca_certificate)$")


@pytest.fixture(scope="module")
def factory(cluster):
    with factory_of(cluster) as factory:
        yield factory


def paths_of(message):
    for field in message.fields:
        if has_parts(field):
            yield from (f"{field.name}.{path}" for path in paths_of(field.message_type))
        else:
            yield field.name


def test_every_changing_method_is_covered_with_all_its_fields(factory):
    covered = defaultdict(set)
    for kind in KINDS:
        with factory.create(kind) as one:
            covered[one.method] |= {*one.key, *(one.prefix + path for path in one.pairs)}
    for method, paths in covered.items():
        assert set(paths_of(factory.api.methods[method].input_type)) - paths - set(NOT_SETTINGS) == set(), method
    listed = {*covered, *REPLACING, *(method for _, methods in ONE_FIELD for method in methods)}
    changing = {
        name
        for name, method in factory.api.methods.items()
        if not WHOLE_OBJECTS.search(name) and method.name not in WITHOUT_SETTINGS.get(method.containing_service.name, "").split()
    }
    assert changing == listed


@pytest.mark.parametrize("kind", KINDS)
def test_a_change_of_one_field_leaves_the_others(factory, kind):
    with factory.create(kind) as one:
        full = one.read()
        assert set(one.pairs) <= set(full)
        secrets = {path: first for path, (first, _) in one.pairs.items() if SECRET.search(path)}
        for path, (first, second) in one.pairs.items():
            repeated = secrets if EXPOSING.search(path) else {}
            if repeated:
                with pytest.raises(grpc.RpcError, match="secret"):
                    one.write({path: second}, [path])
                assert one.read() == full, path
            one.write({path: second} | repeated, [path, *repeated])
            assert one.changed_since(full) == (set() if full[path] == MASK else {path}), path
            # Back again, where that is possible without a mask.
            has_mask = one.method in REPLACING_WITHOUT_MASK or path.endswith(("sasl_mechanism", "allow_plaintext"))
            one.write({path: first} | (secrets if has_mask else repeated), [path, *secrets] if has_mask else None)
            # A password gets a new ID.
            assert one.changed_since(full) == {path} & {"passwords"}, path
            full = one.read()


@pytest.mark.parametrize(("kind", "methods"), ONE_FIELD, ids=[kind for kind, _ in ONE_FIELD])
def test_a_method_for_one_field_leaves_the_others(factory, kind, methods):
    with factory.create(kind) as one:
        for method, path in methods.items():
            before = one.read()
            factory.api.call(method, one.key | ({"serial_hashes": ["ab" * 10]} if "Revoke" in method else {}))
            assert one.changed_since(before) == {path}


@pytest.mark.parametrize("kind", ["role", "route", "connection", "issuer of JWTs"])
def test_an_unknown_path_is_refused(factory, kind):
    with factory.create(kind) as one, pytest.raises(grpc.RpcError, match=r'update_mask: \\?"colour\\?" is not a field'):
        one.write({path: first for path, (first, _) in one.pairs.items()}, ["colour"])


def test_an_asterisk_replaces_all_fields(factory):
    with factory.create("issuer of certificates") as one:
        full = one.read()
        one.write({"ca.certificates": factory.cas[0]}, ["*"])
        assert one.changed_since(full) == set(one.pairs) - {"ca.certificates"}
