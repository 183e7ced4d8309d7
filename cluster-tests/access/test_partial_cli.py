"""Every command that changes an object leaves the fields that it does not name. `--help` supplies commands and options."""

import functools
import re
import shlex
import subprocess

import pytest
from full_objects import MASK, factory_of, password_hash

from support.cluster import binary

# The last words of commands that read, or add or delete a whole object, or change no setting.
OTHER_VERBS = """
    add blocking can-restart cancel-replay certs check completions console create decommission delete delete-session dev
    disconnect drain evacuate explain export fetch finalize follow get invite leave list list-device-topic-aliases logs
    measure-log pub publish purge queue read rebalance recover recover-group refusals remove replay restore send-retained serve
    skip skip-damaged status sub subscribe subscribers tail test top try undrain unfollow usage verify
""".split()  # noqa: SIM905
NOT_COVERED = {
    "apply": "a file describes complete objects; test_apply*.py covers what it may remove",
    "node seed": "as apply",
    "import": "an export has complete objects",
    "user import": "test_user_lists.py covers what it keeps",
    "cluster log-level": "it has one setting, the filter",
    "stream reader set": "a reader has one setting, its position",
    "token revoke": "it deletes a token",
}
# These select the object or the output, or are another way to give a value that the tables have.
OTHER_OPTIONS = """
    --id --name --broker --registry --registry-id --registry-name --anonymous --database --default --listener --server-name
    --all --async --read-password --topic-alias
""".split()  # noqa: SIM905

# Each option with a value, and the fields that it may change. Without a field of the object, it is left to another kind.
DESCRIPTION = {"--description two": "description"}
NAMED = DESCRIPTION | {"--new-name renamed-{id}": "name"}
LABELS = {"--labels team=two": "labels", "--clear-labels": "labels"}
ALIASES = {"--topic-aliases two=$devices/{{id}}/state": "topic_aliases"}
# Each option for logging ends --no-logging, and there is one destination.
LOGGING = {
    "--no-logging": "log_options.disabled",
    "--min-log-level error": "log_options.min_level log_options.disabled",
    "--log-group-id two": "log_options.log_group_id log_options.disabled",
    "--log-folder-id two": "log_options.log_group_id log_options.folder_id log_options.disabled",
}
PASSWORDS = dict.fromkeys(
    ["--password two", "--generate-password", "--password-file {text}", "--password-hash {hash}", "--no-password"], "passwords"
)
LOGIN = {
    "--username two": "username",
    "--password two": "password",
    "--password-file {text}": "password",
    "--target-ca-file {ca}": "tls.ca_certificate",
    "--target-cert-file {chain}": "tls.client_certificate",
    "--target-key-file {key}": "tls.client_key",
}
HTTP = {"--header x-two=2": "headers", "--bearer-token two": "bearer_token", "--bearer-token-file {text}": "bearer_token"}
KAFKA = LOGIN | {
    "--kafka {server}": "bootstrap_servers",
    "--kafka-format json": "kafka.format",
    "--sasl-mechanism scram-sha-256": "sasl_mechanism",
    "--kafka-tls": "kafka.tls.ca_certificate kafka.tls.client_certificate kafka.tls.client_key",
    "--no-idempotence": "disable_idempotence",
    "--max-request-bytes 30000": "max_request_bytes",
    "--allow-plaintext": "allow_plaintext",
    "--batch-size 6": "batch_size",
    "--batch-cutoff 3s": "batch_cutoff",
    "--retry-attempts 6": "retry_attempts",
    "--retry-interval 70s": "retry_interval",
    "--backlog-limit 3MiB": "backlog_bytes",
    "--full-backlog hold": "full_backlog",
}
ISSUER = (
    DESCRIPTION
    | LOGIN
    | HTTP
    | {
        "--ca-cert {ca}": "ca.certificates",
        "--ignore-dates": "ignore_dates",
        "--jwt-key {ca}": "keys",
        "--jwt-secret-file {text}": "keys",
        "--jwks-url https://{server}/keys": "jwks_url",
        "--jwks-ca {ca}": "jwks_ca",
        "--iss two": "jwt.issuer",
        "--aud two": "audience",
        "--aud-claim two": "audience_claim",
        "--acl-claim two": "acl_claim",
        "--login-field {login_field}": "login_field",
        "--attribute site=ou": "attribute_fields",
        "--strict-attributes": "strict_attributes",
        "--devices": "devices",
        "--create": "create_limit",
        "--create-limit 6": "create_limit",
        "--role readwrite": "roles",
        "--http https://{server}/path": "http.url",
        "--mqtt mqtts://{server}": "mqtt.url",
        "--http-reply text": "reply",
        "--http-field 'two=${{username}} ${{password}} ${{clientid}}'": "http.fields",
        "--http-form": "request",
        "--http-get": "request",
        "--allow-slash-in-names=false": "allow_slash_in_names",
        "--timeout 3s": "timeout",
        "--cache 6s": "cache",
        "--cache-on-error 6s": "cache_on_error",
    }
)
INTEGRATION = (
    NAMED
    | KAFKA
    | HTTP
    | {
        "--topic one/in/b": "mqtt_topics",
        "--connection-events": "connection_events",
        "--transform .payload=2": "transform",
        "--transform-file {program}": "transform",
        "--webhook https://{server}/path": "webhook.url",
        "--webhook-body array": "webhook.format",
        "--signing-secret two": "signing_secret",
        "--signing-secret-file {text}": "signing_secret",
        "--remove-header x-one": "headers",
        "--kafka-topic two": "kafka.topic",
        "--table two": "table",
        "--columns two": "columns",
        "--postgres postgres://user@{server}/db?sslmode=verify-full": "postgres.url",
        "--mqtt mqtts://{server}": "mqtt.url",
        "--inbound-topic one/in/2": "inbound_topics",
        "--local-prefix one/in/": "local_prefix",
        "--remote-prefix two/": "remote_prefix",
        "--client-id two": "client_id",
        "--max-rate 6": "max_messages_per_second",
    }
)
# The kinds of objects, and the options. A command without options changes the field that the empty one has.
COMMANDS = {
    "broker update": (["broker"], NAMED | LABELS | LOGGING),
    "registry update": (["registry"], NAMED | LABELS | LOGGING),
    "device update": (["device"], NAMED | LABELS | ALIASES | {"--clear-topic-aliases": "topic_aliases"}),
    **{f"{kind} add-labels": ([kind], {"--labels site=two": "labels"}) for kind in ("broker", "registry", "device")},
    **{f"{kind} remove-labels": ([kind], {"--labels team": "labels"}) for kind in ("broker", "registry", "device")},
    "device add-topic-aliases": (["device"], ALIASES),
    "device remove-topic-aliases": (["device"], {"--topic-aliases one": "topic_aliases"}),
    "device login": (["device login"], {"--login-name two": "name", "--clear-login-name": "name"}),
    **{
        f"{noun} {verb}": ([kind], {"": path})
        for verb in ("enable", "disable")
        for noun, kind, path in [
            ("registry", "registry", "status"),
            ("device", "device login", "disabled"),
            ("user", "user", "disabled"),
        ]
    },
    **{f"integration {verb}": (["webhook"], {"": "paused"}) for verb in ("pause", "resume")},
    "user passwd": (["user"], PASSWORDS),
    "user update": (
        ["user"],
        DESCRIPTION
        | PASSWORDS
        | {
            "--role readwrite": "roles",
            "--rule 'allow all a'": "rules",
            "--attribute site=two": "attributes",
            "--clear-roles": "roles",
            "--clear-rules": "rules",
            "--clear-attributes": "attributes",
        },
    ),
    "role set": (
        ["role"],
        DESCRIPTION
        | {
            "--rule 'allow all a'": "rules",
            "--max-connections 6": "max_connections",
            "--messages-per-second 6": "messages_per_second",
            "--bytes-per-second 6": "bytes_per_second",
        },
    ),
    "route set": (
        ["route", "route for any login"],
        {
            "--allow-anonymous": "allow_anonymous allow_any_login",
            "--allow-any-login": "allow_any_login",
        },
    ),
    "issuer set": (
        [
            "issuer of certificates",
            "issuer of devices",
            "issuer of JWTs",
            "issuer by HTTP",
            "issuer by HTTP with a token",
            "issuer by MQTT",
        ],
        ISSUER,
    ),
    "issuer revoke": (["issuer of certificates"], {"--crl {crl}": "revoked_certificates crl_next_update"}),
    "stream update": (
        ["stream"],
        DESCRIPTION | {"--topic two/#": "mqtt_topics", "--max-age 2h": "max_age", "--max-bytes 9MiB": "max_bytes"},
    ),
    "integration update": (["webhook", "webhook with a token", "Kafka", "PostgreSQL", "bridge"], INTEGRATION),
    "integration connection set": (["connection"], KAFKA),
}
# It replaces the target by one without fields.
REPLACING_OPTIONS = ["--republish"]
# Responses omit these while they have their default.
UNSET_FIELDS = ["paused", "revoked_certificates"]


@pytest.fixture(scope="module")
def factory(cluster):
    with factory_of(cluster) as factory:
        yield factory


@pytest.fixture(scope="module")
def values(factory):
    files = {"text": b"a-text-of-more-than-thirty-two-bytes", "program": b".payload = 2", "crl": factory.ca.crl(factory.client)}
    for name, content in files.items():
        (factory.directory / name).write_bytes(content)
    chain, key = factory.client.files(factory.ca)
    return {name: factory.directory / name for name in files} | {
        "ca": factory.other_ca.file(),
        "chain": chain,
        "key": key,
        "server": factory.servers[1],
        "hash": password_hash(b"two"),
    }


@functools.cache
def help_of(*words):
    return subprocess.run([binary(), *words, "--help"], capture_output=True, text=True, check=True).stdout


def commands(*words):
    section = re.search(r"^Commands:\n(.*?)^(Options|Arguments):", help_of(*words), re.DOTALL | re.MULTILINE)
    if not section:
        yield " ".join(words).removeprefix("iot ")
        return
    for name in re.findall(r"^  ([a-z][a-z-]*) ", section[1], re.MULTILINE):
        if name != "help":
            yield from commands(*words, name)


def words_of(command):
    return ["iot"] * command.startswith(("registry", "device")) + command.split()


def name_of(option):
    return re.split("[ =]", option)[0]


def clearable(command):
    """The values of --clear, by the options that they undo."""
    found = re.search(r"--clear <.*?\[possible values: (.*?)\]", help_of(*words_of(command)), re.DOTALL)
    return {"--topic" if name == "mqtt-topic" else f"--{name}": name for name in re.split(r",\s+", found[1])} if found else {}


def test_every_changing_command_is_covered_with_all_its_options():
    assert {command for command in commands() if command.split()[-1] not in OTHER_VERBS} == {*COMMANDS, *NOT_COVERED}
    for command, (_, options) in COMMANDS.items():
        # The options that all commands have follow --help.
        own = help_of(*words_of(command)).partition("-h, --help")[0]
        listed = {*re.findall(r"^ +(?:-\w, )?(--[a-z-]+)", own, re.MULTILINE), *clearable(command)}
        assert listed - {*map(name_of, options), *OTHER_OPTIONS, *REPLACING_OPTIONS, "--clear"} == set(), command


@pytest.mark.parametrize("command", COMMANDS)
def test_an_option_changes_only_its_field(cluster, factory, values, command):
    kinds, options = COMMANDS[command]
    left, cleared = dict(options), clearable(command)
    for kind in kinds:
        with factory.create(kind) as one:
            known = values | {"id": one.selector[1], "login_field": one.pairs.get("login_field", ["", ""])[1]}
            present = [*one.read(), *UNSET_FIELDS]
            for option, suffixes in list(left.items()):
                named = re.compile(rf"(^|\.)({'|'.join(map(re.escape, suffixes.split()))})$")
                if not any(map(named.search, present)):
                    continue
                del left[option]
                runs = [shlex.split(option.format(**known))]
                if name_of(option) in cleared:
                    runs.append(["--clear", cleared.pop(name_of(option))])
                for arguments in runs:
                    full = one.reset()
                    code, _, error = cluster.run(*words_of(command), *one.selector, *arguments)
                    changed = one.changed_since(full)
                    assert all(map(named.search, changed)), (kind, arguments, changed)
                    if code:
                        # Another setting needs this one, or a stored secret must be repeated.
                        assert not changed and re.search("requires|required|needs|secret", error), (kind, arguments, error)
                    # A switch may be on already, and the issuer does not use GET.
                    elif (
                        len(arguments) > 1
                        and "http-get" not in arguments
                        and not any(value == MASK and named.search(path) for path, value in full.items())
                    ):
                        assert changed, (kind, arguments)
    assert (left, cleared) == ({}, {})
