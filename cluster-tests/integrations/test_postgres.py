"""The PostgreSQL target, against a real server."""

import base64
import contextlib
import json
import re
import shutil
import subprocess
import time
import urllib.parse
from pathlib import Path

import pytest
from integration import WAIT
from replays import add_stream, run_replay
from servers.postgres import DATABASE, PASSWORD, UNPRIVILEGED, USER, Postgres
from servers.received import unavailable
from source import unique
from support.polling import until
from support.ports import free_port

MANUAL = (Path(__file__).parents[2] / "node/docs/integrate/postgresql.md").read_text()
CREATE_TABLE = re.search(r"CREATE TABLE messages (\(.*?\n\));", MANUAL, re.DOTALL)[1]
HBA = """
local all all trust
hostssl all by_certificate 127.0.0.1/32 cert
host all by_plain_password 127.0.0.1/32 password
host all all 127.0.0.1/32 scram-sha-256
"""
# A commit waits for this standby forever, but only for a user with synchronous_commit = on.
ABSENT_STANDBY = {"synchronous_standby_names": "absent", "synchronous_commit": "local"}


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    """The server's is valid for localhost, and not for 127.0.0.1."""
    directory = tmp_path_factory.mktemp("certificates")
    leaf = [
        "-CA",
        "ca.crt",
        "-CAkey",
        "ca.key",
        "-addext",
        "basicConstraints=CA:FALSE",
        "-addext",
        "subjectAltName=DNS:localhost",
    ]
    for name, more in {"ca": [], "other-ca": [], "server": leaf, "by_certificate": leaf}.items():
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", f"{name}.key"]
        command = ["openssl", "req", "-x509", *key, "-subj", f"/CN={name}", "-out", f"{name}.crt", *more]
        subprocess.run(command, cwd=directory, check=True, capture_output=True)
    return directory


@pytest.fixture(scope="module")
def postgres(certificates):
    """Offers TLS. Tests share it, each with its own table."""
    files = {name: (certificates / name).read_text() for name in ["ca.crt", "server.crt", "server.key"]}
    with contextlib.closing(
        Postgres({"ssl": "on", "ssl_ca_file": "ca.crt"} | ABSENT_STANDBY, files | {"pg_hba.conf": HBA})
    ) as server:
        server.start()
        yield server


@pytest.fixture
def plain():
    """Without TLS, for one test."""
    with contextlib.closing(Postgres()) as server:
        server.start()
        yield server


@pytest.fixture
def table():
    return unique("table").replace("-", "_")


def flags(server, table, **url):
    return ["--postgres", server.url(**url), "--table", table]


def numbers(start, stop):
    return [str(number).encode() for number in range(start, stop)]


def payloads(server, table):
    return [row.payload for row in server.received(table)]


def create_table(server, table, user=USER):
    server.sql(f"CREATE TABLE {table} {CREATE_TABLE}; GRANT INSERT ON {table} TO {user}")


def create_user(server, password=PASSWORD):
    user = unique("user").replace("-", "_")
    server.sql(f"CREATE USER {user} PASSWORD '{password}'")
    return user


def backends(server, condition):
    """The process IDs of the integrations' connections."""
    return server.sql(f"SELECT pid FROM pg_stat_activity WHERE application_name = 'mainstay' AND {condition}")


@contextlib.contextmanager
def transaction(server, statement):
    """Runs the statement, and commits at the end of the block."""
    with subprocess.Popen(server.psql(), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as psql:
        print(f"BEGIN; {statement}; SELECT 'done';", file=psql.stdin, flush=True)
        assert psql.stdout.readline() == "done\n"
        yield
        psql.communicate("COMMIT;", WAIT)
        assert psql.returncode == 0


def run_test_command(integration):
    """Whether `iot integration test` succeeds, and its output."""
    code, out, err = integration.cluster.run("iot", "integration", "test", integration.id)
    return code == 0, out + err


def test_messages_and_events_fill_a_new_table(postgres, registry, table):
    integration = registry.integration(*flags(postgres, table), "--mqtt-topic", "#", "--connection-events")
    device, before = registry.device(), time.time()
    client = device.client("pump")
    client.publish(device.topic, b'{"t": 21}')
    client.disconnect()
    integration.wait("three rows are delivered", lambda status: status.delivered == 3)

    connected, message, disconnected = (
        json.loads(row) for (row,) in postgres.sql(f"SELECT to_json(t) FROM {table} t ORDER BY seq")
    )
    common = {"resource_id": registry.id, "device_id": device.id, "client_id": "pump"}
    content = {"topic": device.topic, "qos": 1, "payload": "\\x" + b'{"t": 21}'.hex()}
    assert message.items() >= (common | content | {"event": "message", "details": None}).items()
    assert connected.items() >= (common | dict.fromkeys(content) | {"event": "connected"}).items()
    assert disconnected.items() >= (common | dict.fromkeys(content) | {"event": "disconnected"}).items()
    assert connected["details"]["address"].startswith("127.0.0.1:")
    assert connected["details"]["connection_id"] == disconnected["details"]["connection_id"]
    ((published,),) = postgres.sql(f"SELECT extract(epoch FROM created_at) FROM {table} WHERE event = 'message'")
    assert before - 1 < float(published) < time.time() + 1

    queries = re.search(r"```sql\n(SELECT.*?)```", MANUAL, re.DOTALL)[1]
    latest, reasons = postgres.sql(queries.replace("FROM messages", f"FROM {table}"))
    assert latest[1:] == [device.id, '{"t": 21}']
    assert reasons == [device.id, "client_disconnect", "1"]


def test_any_payload_and_topic_is_stored_unchanged(postgres, broker, table):
    integration = broker.integration(*flags(postgres, table))
    topic, sent = (
        "ü/'); --/\\/\"{,}/NULL",
        [b"", b"\0", bytes(range(256)), b"NULL", b"\xff" * 1_000_000, b"\\x00", b"\xfe" * 1_000_000],
    )
    broker.publish(topic, sent)
    integration.wait_drained()
    assert [(row.topic, row.payload) for row in postgres.received(table)] == [(topic, payload) for payload in sent]
    assert postgres.sql(f"SELECT DISTINCT resource_id, device_id FROM {table}") == [[broker.id, "NULL"]]


def test_a_batch_that_was_committed_but_not_confirmed_is_stored_once(postgres, broker, table):
    user = create_user(postgres)
    create_table(postgres, table, user)
    postgres.sql(f"ALTER USER {user} SET synchronous_commit = on")
    integration = broker.integration(*flags(postgres, table, user=user), "--batch-size", "10", "--batch-cutoff", "60s")
    broker.publish("t", numbers(0, 10))
    ((pid,),) = until("the commit waits", lambda: backends(postgres, f"usename = '{user}' AND wait_event = 'SyncRep'"), WAIT, 0.1)
    postgres.sql(f"ALTER USER {user} RESET synchronous_commit; SELECT pg_terminate_backend({pid})")
    integration.wait_drained()
    assert payloads(postgres, table) == numbers(0, 10)
    # The first attempt stored the rows. The second used up a sequence value for its conflict, and ten for skipping the repeats.
    assert postgres.sql(f"SELECT max(seq), (SELECT last_value FROM {table}_seq_seq) FROM {table}") == [["10", "21"]]


@pytest.mark.parametrize("end", ["pg_cancel_backend", "pg_terminate_backend"])
def test_rows_that_the_synchronous_standby_lacks_stay_in_the_backlog(postgres, broker, table, end):
    user = create_user(postgres)
    create_table(postgres, table, user)
    postgres.sql(f"ALTER USER {user} SET synchronous_commit = on")
    integration = broker.integration(*flags(postgres, table, user=user))
    broker.publish("t", [b"1"])
    waiting = f"usename = '{user}' AND wait_event = 'SyncRep'"
    ((first,),) = until("the commit waits", lambda: backends(postgres, waiting), WAIT, 0.1)
    postgres.sql(f"SELECT {end}({first})")
    again = f"{waiting} AND pid <> {first}"
    until("the retry ends or waits", lambda: integration.status().delivered or backends(postgres, again), WAIT, 0.1)
    assert (integration.status().backlog_messages, payloads(postgres, table)) == (1, [b"1"])

    postgres.sql(f"ALTER USER {user} RESET synchronous_commit")
    postgres.sql(f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE {again}")
    assert integration.wait_drained().delivered == 1


@pytest.mark.parametrize("refusal", [
    """CREATE FUNCTION {table}_check() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'not this one'; END $$;
       CREATE TRIGGER refuse BEFORE INSERT ON {table} FOR EACH ROW WHEN (NEW.topic = 'bad') EXECUTE FUNCTION {table}_check()""",
    "ALTER TABLE {table} ENABLE ROW LEVEL SECURITY; CREATE POLICY refuse ON {table} FOR INSERT WITH CHECK (topic <> 'bad')",
], ids=["trigger", "row security"])
def test_a_row_that_is_retried_delays_only_its_publisher(postgres, broker, table, refusal):
    create_table(postgres, table)
    postgres.sql(refusal.format(table=table))
    integration = broker.integration(*flags(postgres, table))
    integration.cli("pause")
    broker.publish("bad", [b"bad"])
    broker.publish("good", numbers(0, 20))
    integration.cli("resume")
    status = integration.wait("the others are delivered", lambda status: status.delivered == 20)
    assert (status.backlog_messages, status.dead_letters, payloads(postgres, table)) == (1, 0, numbers(0, 20))


def test_a_dropped_table_is_created_again_and_a_closed_connection_is_no_fault(postgres, broker, table):
    integration = broker.integration(*flags(postgres, table))
    broker.publish("t", [b"1"])
    integration.wait_drained()
    ((pid,),) = backends(postgres, f"query LIKE '%\"{table}\"%'")
    postgres.sql(f"DROP TABLE {table}; SELECT pg_terminate_backend({pid}, 10000)")
    broker.publish("t", [b"2"])
    assert integration.wait_drained().last_error == ""
    assert payloads(postgres, table) == [b"2"]


def test_a_table_that_another_session_creates_at_the_same_time_is_used(postgres, broker, table):
    integration = broker.integration(*flags(postgres, table))
    with transaction(postgres, f"CREATE TABLE {table} {CREATE_TABLE}; GRANT INSERT ON {table} TO {USER}"):
        broker.publish("t", [b"1"])
        until(
            "the node's CREATE waits", lambda: backends(postgres, "wait_event_type = 'Lock' AND query LIKE 'CREATE%'"), WAIT, 0.1
        )
    status = integration.wait_drained()
    assert (status.last_error, status.dead_letters, payloads(postgres, table)) == ("", 0, [b"1"])


def test_a_user_who_may_only_insert_waits_for_a_partitioned_table(postgres, broker, table):
    user = create_user(postgres)
    postgres.sql(f"CREATE SCHEMA {table}; GRANT USAGE ON SCHEMA {table} TO {user}")
    integration = broker.integration(*flags(postgres, f"{table}.t", user=user), "--retry-interval", "200ms")
    broker.publish("t", numbers(0, 3))
    integration.wait_error("the table is missing and cannot be created: permission denied for schema")
    columns = CREATE_TABLE.replace(" PRIMARY KEY", "").replace(
        "\n)", ", note text DEFAULT 'own', PRIMARY KEY (event_id, created_at))"
    )
    postgres.sql(f"""BEGIN; CREATE TABLE {table}.t {columns} PARTITION BY RANGE (created_at);
        CREATE TABLE {table}.part PARTITION OF {table}.t DEFAULT; GRANT INSERT ON {table}.t TO {user}; COMMIT""")
    assert integration.wait_drained().dead_letters == 0
    assert payloads(postgres, f"{table}.t") == numbers(0, 3)


def test_a_row_that_violates_a_constraint_becomes_a_dead_letter_and_is_replayed(postgres, broker, table):
    create_table(postgres, table)
    postgres.sql(f"ALTER TABLE {table} ADD CONSTRAINT not_13 CHECK (payload <> '13')")
    integration = broker.integration(*flags(postgres, table), "--batch-size", "40", "--batch-cutoff", "1s")
    broker.publish("t", numbers(0, 40))
    assert integration.wait_drained().dead_letters == 1
    others = numbers(0, 13) + numbers(14, 40)
    assert payloads(postgres, table) == others
    (letter,) = integration.dead_letters()
    assert base64.b64decode(letter["payload"]) == b"13"
    assert letter["error"].endswith('violates check constraint "not_13" (SQLSTATE 23514)')

    postgres.sql(f"ALTER TABLE {table} DROP CONSTRAINT not_13")
    integration.cli("dead-letters replay")
    integration.wait("the replay is delivered", lambda status: status.delivered == 40 and status.dead_letters == 0)
    assert payloads(postgres, table) == [*others, b"13"]
    assert postgres.received(table)[-1].id == letter["eventId"]


def test_a_conflict_with_another_row_makes_a_dead_letter(postgres, broker, table):
    """The table was filled from a dump without its sequence."""
    postgres.sql(f"""CREATE TABLE {table} (id serial PRIMARY KEY, event_id uuid UNIQUE, temp float);
        INSERT INTO {table} (id) SELECT generate_series(1, 1000);
        GRANT INSERT ON {table} TO {USER}; GRANT USAGE ON {table}_id_seq TO {USER}""")
    integration = broker.integration(*flags(postgres, table), "--columns", "event_id,temp")
    broker.publish("t", [json.dumps({"temp": temp}) for temp in range(20)])
    status = integration.wait_drained()
    assert (status.delivered, status.dead_letters) == (0, 20)
    assert all(f'unique constraint "{table}_pkey"' in letter["error"] for letter in integration.dead_letters())

    postgres.sql(f"SELECT setval('{table}_id_seq', 1000)")
    integration.cli("dead-letters replay")
    integration.wait("the replay is delivered", lambda status: status.delivered == 20)
    assert postgres.sql(f"SELECT temp FROM {table} WHERE id > 1000 ORDER BY id") == [[str(temp)] for temp in range(20)]


# Each has a unique `event_id` and `n`. PostgreSQL reports the violation of the older key.
TWO_KEYS = {
    "insert only": "CREATE TABLE {t} (event_id uuid PRIMARY KEY, n int UNIQUE)",
    "readable": "CREATE TABLE {t} (n int PRIMARY KEY, event_id uuid UNIQUE); GRANT SELECT (event_id) ON {t} TO {user}",
    "included column": "CREATE TABLE {t} (event_id uuid PRIMARY KEY, n int, UNIQUE (n) INCLUDE (event_id))",
    "exclusion": "CREATE TABLE {t} (event_id uuid PRIMARY KEY, n int, EXCLUDE (n WITH =))",
    "deferred": """CREATE TABLE {t} (event_id uuid PRIMARY KEY INITIALLY DEFERRED, n int UNIQUE INITIALLY DEFERRED);
        GRANT SELECT ON {t} TO {user}""",
    "partition": """CREATE TABLE {t} (event_id uuid, n int, PRIMARY KEY (event_id, n)) PARTITION BY RANGE (n);
        CREATE TABLE {t}_part PARTITION OF {t} DEFAULT; CREATE UNIQUE INDEX ON {t}_part (n)""",
    "view": "CREATE TABLE {t}_base (event_id uuid PRIMARY KEY, n int UNIQUE); CREATE VIEW {t} AS SELECT * FROM {t}_base",
}


@pytest.mark.parametrize("keys", TWO_KEYS)
def test_only_repeats_are_skipped_and_they_are_counted(postgres, broker, table, keys):
    postgres.sql(TWO_KEYS[keys].format(t=table, user=USER) + f"; GRANT INSERT ON {table} TO {USER}")
    add_stream(broker)
    broker.publish("t", ['{"n": 0}'])
    integration = broker.integration(*flags(postgres, table), "--columns", "event_id,n")
    broker.publish("t", ['{"n": 1}', '{"n": 2}', '{"n": 2}'])
    status = integration.wait_drained()
    assert (status.delivered, status.dead_letters) == (2, 1)

    # One batch has a new row, two repeats and the conflict.
    _, _, err = run_replay(broker, integration, "--from", "earliest")
    assert "3 delivered, 1 in the dead letters" in err and "the table skipped 2 rows" in err, err
    assert integration.get("/status")["skippedRows"] == "2"
    assert postgres.sql(f"SELECT n FROM {table} ORDER BY n") == [["0"], ["1"], ["2"]]


def test_a_row_that_a_trigger_skips_is_counted(postgres, broker, table):
    create_table(postgres, table)
    postgres.sql(f"""CREATE FUNCTION {table}_skip() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$;
        CREATE TRIGGER skip BEFORE INSERT ON {table} FOR EACH ROW WHEN (NEW.payload = '1') EXECUTE FUNCTION {table}_skip()""")
    integration = broker.integration(*flags(postgres, table))
    broker.publish("t", numbers(0, 3))
    assert integration.wait_drained().dead_letters == 0
    assert (payloads(postgres, table), integration.get("/status").get("skippedRows")) == ([b"0", b"2"], "1")


@pytest.mark.parametrize(
    "damage, error, repair",
    [
        ("RENAME qos TO other", 'column "qos"', "RENAME other TO qos"),
        ("ALTER seq SET MAXVALUE 2 RESTART 2", "SQLSTATE 2200H", "ALTER seq SET MAXVALUE 100"),
    ],
)
def test_a_fault_of_the_table_makes_no_dead_letters(postgres, broker, table, damage, error, repair):
    create_table(postgres, table)
    postgres.sql(f"ALTER TABLE {table} {damage}")
    integration = broker.integration(*flags(postgres, table), "--retry-interval", "200ms")
    broker.publish("t", numbers(0, 5))
    integration.wait_error(error)
    postgres.sql(f"ALTER TABLE {table} {repair}")
    assert integration.wait_drained().dead_letters == 0
    assert payloads(postgres, table) == numbers(0, 5)


def test_a_wrong_password_is_shown_and_an_update_fixes_it(postgres, broker, table):
    integration = broker.integration(*flags(postgres, table, password="Wrong-password-1"))
    broker.publish("t", numbers(0, 3))
    status = integration.wait_error(f'password authentication failed for user "{USER}"')
    assert (status.backlog_messages, status.dead_letters) == (3, 0)
    is_delivered, output = run_test_command(integration)
    assert not is_delivered and "password authentication failed" in output
    updated = integration.cli("update", "--password", PASSWORD)
    integration.wait_drained()
    assert payloads(postgres, table) == numbers(0, 3)
    shown = f"{status} {output} {updated} {integration.cli('get')} {broker.cluster.output()}"
    assert "Wrong-password-1" not in shown and PASSWORD not in shown


@pytest.mark.parametrize(
    "mode, host, ca, expected",
    [
        (None, "127.0.0.1", None, "TLS"),
        ("disable", "127.0.0.1", None, "plain"),
        ("prefer", "127.0.0.1", None, "TLS"),
        ("prefer", "127.0.0.1", "other-ca", "CA that is not trusted"),
        ("require", "127.0.0.1", None, "TLS"),
        ("require", "127.0.0.1", "ca", "TLS"),
        ("require", "127.0.0.1", "other-ca", "CA that is not trusted"),
        ("verify-ca", "127.0.0.1", "ca", "TLS"),
        ("verify-ca", "127.0.0.1", "server", "TLS"),
        ("verify-ca", "localhost", "other-ca", "CA that is not trusted"),
        ("verify-full", "localhost", "ca", "TLS"),
        ("verify-full", "127.0.0.1", "ca", "for other names"),
        ("verify-full", "localhost", "other-ca", "CA that is not trusted"),
        ("verify-full", "localhost", None, "CA that is not trusted"),
        (None, "127.0.0.1", "ca", "for other names"),
    ],
)
def test_sslmode(postgres, certificates, broker, table, mode, host, ca, expected):
    trust = ["--target-ca-file", str(certificates / f"{ca}.crt")] if ca else []
    integration = broker.integration(*flags(postgres, table, host=host, query=f"?sslmode={mode}" if mode else ""), *trust)
    broker.publish("t", [b"1"])
    if expected not in ["TLS", "plain"]:
        integration.wait_error(expected)
        assert payloads(postgres, table) == []
        return
    integration.wait_drained()
    ((pid,),) = backends(postgres, f"query LIKE '%\"{table}\"%'")
    assert postgres.sql(f"SELECT CASE WHEN ssl THEN 'TLS' ELSE 'plain' END FROM pg_stat_ssl WHERE pid = {pid}") == [[expected]]


def test_only_prefer_accepts_a_server_without_tls(plain, broker):
    prefers, requires = (broker.integration(*flags(plain, mode, query=f"?sslmode={mode}")) for mode in ["prefer", "require"])
    broker.publish("t", [b"1"])
    prefers.wait_drained()
    requires.wait_error("server does not support TLS")
    assert (payloads(plain, "prefer"), payloads(plain, "require")) == ([b"1"], [])


def test_the_test_command_logs_in_with_a_certificate_or_a_plain_password(postgres, certificates, broker, table):
    password = "p@ss/wö:rd?#%"
    postgres.sql(f"CREATE USER by_certificate; CREATE USER by_plain_password PASSWORD '{password}'")
    create_table(postgres, table, "by_certificate, by_plain_password")
    identity = [
        "--target-cert-file",
        f"{certificates}/by_certificate.crt",
        "--target-key-file",
        f"{certificates}/by_certificate.key",
    ]
    for login in [
        [*flags(postgres, table, user="by_certificate", password=""), *identity],
        flags(postgres, table, user="by_plain_password", password=urllib.parse.quote(password, safe="")),
    ]:
        assert broker.integration(*login).cli("test")["response"] == f'inserted 1 row into "{table}"'
    assert [row.topic for row in postgres.received(table)] == ["mainstay/test"] * 2
    is_delivered, output = run_test_command(broker.integration(*flags(postgres, table, user="by_certificate", password="")))
    assert not is_delivered and "requires a valid client certificate" in output


@pytest.mark.parametrize("name", ["select", "Mixed Case", "a;DROP TABLE b--", "it's $1 \\", "public.измерения", "n" * 63])
def test_a_table_name_is_taken_literally(postgres, broker, name):
    integration = broker.integration(*flags(postgres, name))
    broker.publish("t", [b"1"])
    integration.wait_drained()
    assert payloads(postgres, '"' + name.removeprefix("public.") + '"') == [b"1"]


@pytest.mark.parametrize(
    "name, query, expected",
    [("a.b.c", "", "expected TABLE or SCHEMA.TABLE"), ('"t"', "", "double quote"), ("t", "?sslrootcert=ca.crt", "only sslmode")],
)
def test_invalid_settings_are_refused_at_creation(postgres, broker, name, query, expected):
    code, _, err = broker.cluster.run(
        "iot", "integration", "create", "--name", "bad", *broker.flags, *flags(postgres, name, query=query)
    )
    assert code != 0 and expected in err and PASSWORD not in err


@pytest.fixture
def pgbouncer(postgres):
    """The URL of a pooler that has one server connection for all its clients."""
    program = (
        shutil.which("pgbouncer") or shutil.which("pgbouncer", path="/usr/sbin") or unavailable("PgBouncer is not installed")
    )
    port, users, config = free_port(), postgres.directory / "users", postgres.directory / "pgbouncer.ini"
    users.write_text(f'"{USER}" "{PASSWORD}"\n')
    config.write_text(
        f"[databases]\n{DATABASE} = host=127.0.0.1 port={postgres.port}\n"
        f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\n"
        f"unix_socket_dir =\nauth_type = md5\nauth_file = {users}\npool_mode = transaction\ndefault_pool_size = 1\n"
    )
    process = postgres.processes.spawn([*UNPRIVILEGED, program, config], cwd="/")
    until(
        lambda: f"PgBouncer listens: {postgres.processes.output()}",
        lambda: f"listening on 127.0.0.1:{port}" in postgres.processes.output(),
        WAIT,
    )
    yield postgres.url().replace(f":{postgres.port}/", f":{port}/")
    process.kill()
    process.wait()


@pytest.mark.parametrize("is_pooled", [False, True], ids=["direct", "pgbouncer"])
def test_the_statements_of_two_integrations_do_not_mix(request, postgres, broker, table, is_pooled):
    """https://github.com/emqx/emqx/pull/17627"""
    url = request.getfixturevalue("pgbouncer") if is_pooled else postgres.url()
    both = [
        broker.integration("--postgres", url, "--table", table + name, "--mqtt-topic", name, "--batch-size", "3") for name in "ab"
    ]
    for integration in both:
        integration.cli("pause")
    broker.publish("a", numbers(0, 1000))
    broker.publish("b", numbers(1000, 2000))
    # Both start on their backlogs when the lock is released.
    for name in "ab":
        create_table(postgres, table + name)
    with transaction(postgres, f"LOCK {table}a, {table}b"):
        for integration in both:
            integration.cli("resume")
    assert [integration.wait_drained().last_error for integration in both] == ["", ""]
    assert (payloads(postgres, f"{table}a"), payloads(postgres, f"{table}b")) == (numbers(0, 1000), numbers(1000, 2000))


def test_statements_time_out_on_a_frozen_server_and_on_a_locked_table(plain, postgres, broker, table):
    """Both in one test, so that it waits for the timeout once."""
    frozen, locked = (broker.integration(*flags(server, table), "--retry-interval", "200ms") for server in [plain, postgres])
    broker.publish("t", [b"0"])
    frozen.wait_drained()
    locked.wait_drained()
    (first,) = backends(postgres, f"query LIKE '%\"{table}\"%'")
    plain.freeze()
    with transaction(postgres, f"LOCK {table}"):
        broker.publish("t", numbers(1, 5))
        for integration in [frozen, locked]:
            integration.wait_error("PostgreSQL did not respond within 20 s")
        until("the abandoned backend ends", lambda: first not in backends(postgres, "true"), WAIT, 0.1)
    frozen.wait_error("did not complete the login within 10 s")
    plain.thaw()
    frozen.wait_drained()
    locked.wait_drained()
    assert payloads(plain, table) == payloads(postgres, table) == numbers(0, 5)


def test_the_backlog_follows_when_a_killed_server_is_back(plain, broker, table):
    integration = broker.integration(*flags(plain, table), "--retry-interval", "200ms")
    broker.publish("t", numbers(0, 5))
    integration.wait_drained()
    plain.stop()
    broker.publish("t", numbers(5, 10))
    integration.wait_error(f"cannot connect to PostgreSQL at 127.0.0.1:{plain.port}")
    plain.start()
    integration.wait_drained()
    assert payloads(plain, table) == numbers(0, 10)
