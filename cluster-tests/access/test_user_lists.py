"""Lists of users create only the logins that they mean, and an import widens no permission that it does not name."""

import base64
import hashlib
import json

import pytest
from mosquitto_files import entry, password_of
from support import pki
from support.spaces import PASSWORD, cli

SHA256 = hashlib.sha256(b"hunter2").hexdigest()
BCRYPT = "$2y$10$hunter2hunter2hunter2.N9qo8uLOickgx2ZMRZoMyeIjZAgcfl7"
ID = "are00000000000000001"
HEADER, TAKEOVER = ":1:1: expected a header, such as name,password", "`mainstay issuer set --mqtt`"
PRECONDITION = 9
HASHES = {
    "bcrypt": BCRYPT,
    "apr1": "$apr1$hunter2$qHDFfhPC0nITSVHgYbVAK0",
    "argon2i": '"$argon2i$v=19$m=4096,t=3,p=1$hunter2hunter2$iWh06vD8Fy27wf9npn6FXWiCX4K6pW6Ue1Bnzz07Z8A"',
    "sha256": SHA256,
    "mysql": "*" + hashlib.sha1(b"hunter2").hexdigest().upper(),
    "base64": base64.b64encode(bytes.fromhex(SHA256)).decode(),
    "ldap": "{SHA}" + base64.b64encode(hashlib.sha1(b"hunter2").digest()).decode(),
    "rabbitmq": base64.b64encode(b"salt" + bytes.fromhex(SHA256)).decode(),
    "unpadded": base64.b64encode(bytes.fromhex(SHA256)).decode().rstrip("="),
    "shadow": "!" + BCRYPT,
    "salted": f"hunter2:100:{SHA256}",
    "jasypt": "ENC(hunter2)",
    "url-safe": "n4bQgYhMfWWaL-qgxVrQFaO_TxsrC4Is0V1sFbDwCgg=",
    "asp-net": "AQAAAAEAACcQAAAAE" + "hunter2" * 9 + "xy==",
    "dovecot": "{PLAIN}hunter2",
    "go-auth": "PBKDF2$sha512$100000$hunter2hunter2$hunter2hunter2",
}
REFUSED = {
    "emqx-table": (f"username,password_hash,salt,is_superuser\nann,{SHA256},hunter2,0\n", 'the column "salt"', TAKEOVER),
    "emqx-4-table": (f"username,password,salt\nann,{SHA256},hunter2\n", 'the column "salt"', TAKEOVER),
    "emqx-bcrypt": (f"user_id,password_hash,is_superuser\nann,{BCRYPT},false\n", ":2:5: not a supported", TAKEOVER),
    "emqx-json": (json.dumps([{"user_id": "ann", "password_hash": SHA256}], indent=2), "JSON cannot be imported", TAKEOVER),
    "hash-column": ("name,password_hash\nann,hunter2\n", ":2:5: not a supported"),
    **{name: (f"name,password\nann,{text}\n", ":2:5: the password looks like a hash", TAKEOVER) for name, text in HASHES.items()},
    "htpasswd": (f"ann:{BCRYPT}\n", ":1:5: not a supported", TAKEOVER),
    "htpasswd-des": ("ann:hunter2hunter\n", HEADER),
    "locked-in-mosquitto": (entry("ann") + "old:!\n", ":2:5: not a supported"),
    "twice-in-mosquitto": (entry("ann") + entry("ann", "hunter2"), ":2:1: line 1 has another password"),
    "secret": ("username,secret\nann,hunter2\n", HEADER),
    "token": ("Device;Token\nann;hunter2\n", HEADER),
    "dutch": ("gebruiker;wachtwoord\nann;hunter2\n", HEADER),
    "chinese": ("用户名,密码\nann,hunter2\n", HEADER),
    "title": ("Exported by Ann,2027-01-09\nname,password\nann,hunter2\n", HEADER),
    "no-header": ("ann,hunter2\n", HEADER),
    "names-below-ids": (f"{ID},hunter2\nann,1\n", ":2:1: a list of names needs a header"),
    "uneven-spaces": (f"{ID}, hunter2\n{ID[:-1]}2,hunter2\n", ":2:22: the first password follows a space"),
    "joined": ("name,password\nann,hunter2\nusername,pwd\nbob,hunter2\n", ":3:1: the line may be another header"),
    **{name: (f"name,password\nann,hunter2\n{line}\n", ":3:1: the line may be another header or a footer") for name, line in
       {"other-header": "username,secret", "total": "Total,2", "count": "Count,1",
        "footer": "Exported by Ann,2027-01-09"}.items()},
    "long-header": ("devicenamefromportal,secret\n", HEADER),
    "unknown-column": ("логин;пароль;заблокирован\nann;hunter2;да\n", 'the column "заблокирован" may restrict a login'),
    "display-name": ("user_id,name,password\nann,Ann Lee,hunter2\n", 'the column "user_id" may be the login'),
    "redacted": ("name,password\nann,[REDACTED]\n", ":2:5: the password is a placeholder"),
    "comment": ("password,name\nhunter2,ann\n# spare, unused\n", ":3:1: the line may be a comment"),
    "status": ("name,password,status\nann,hunter2,blocked\n", 'the column "status" may restrict a login'),
    "role": ("name,password,role\nann,hunter2,readonly\n", 'the column "role" may restrict a login'),
    "not-boolean": ("name,password,enabled\nann,hunter2,\n", ":2:13: expected true or false"),
    "null": ("name,password\nann,NULL\n", ":2:5: the password is a placeholder"),
    "masked": ("name,password\nann,********\n", ":2:5: the password is a placeholder"),
    "missing-cell": ("name,password,site\nann,hunter2\n", ":2:1: expected 3 columns"),
}


@pytest.fixture
def file(tmp_path):
    return tmp_path / "users.csv"


def names(broker):
    return sorted(user["name"] for user in broker.cli("user", "list"))


@pytest.mark.parametrize("case", REFUSED)
def test_an_ambiguous_list_is_refused_with_its_cause(broker, file, case):
    text, *messages = REFUSED[case]
    file.write_text(text)
    code, _, err = broker.run("user", "import", file)
    assert code == 1 and all(message in err for message in messages), err
    assert "hunter2" not in err and SHA256 not in err and names(broker) == []


@pytest.mark.parametrize(("text", "name", "password", "note"), [
    ("user_id,password,is_superuser\nann,1234,true\n", "ann", "1234", 'ignored the column "is_superuser"'),
    ("Users\nname;site;password\nann;hall;1234\n", "ann", "1234", 'ignored the column "site", the title in line 1'),
    ('name,password,#group\n #bob,1,a\n // eve,2,a\nuser,"2027-01-09",a\n', "user", "2027-01-09", 'the column "#group"'),
    (f"name,plain_password\nann,{SHA256}\n", "ann", SHA256, ""),
    ("username,password_hash\n" + entry("ann").replace(":", ","), "ann", password_of("ann"), ""),
    (f"{ID},1234\n", ID, "1234", ""),
    (f"{ID}, 1234\n", ID, "1234", "the space after a separator"),
], ids=["emqx", "title", "marked", "plain", "supported-hash", "id", "id-and-space"])
def test_a_list_gives_its_login_and_names_what_it_ignores(broker, file, text, name, password, note):
    file.write_text(text)
    code, _, err = broker.run("user", "import", file)
    assert code == 0 and note in err, err
    assert names(broker) == [name] and broker.connect(broker.login(name, password)).code == 0


@pytest.mark.parametrize(("column", "on", "off"), [("enabled", "true", "FALSE"), ("is_disabled", "0", "1")])
def test_a_list_disables_users_but_enables_none(broker, file, column, on, off):
    broker.user("old")
    broker.user("locked")
    broker.cli("user", "disable", "locked")
    rows = {"ann": on, "bob": off, "old": off, "locked": on}
    file.write_text(f"name,password,{column}\n" + "".join(f"{name},{PASSWORD},{value}\n" for name, value in rows.items()))
    broker.cli("user", "import", file)
    assert [broker.connect(broker.login(name)).code for name in rows] == [0, 5, 5, 5]


@pytest.mark.parametrize(("field", "role", "user"), [
    ("rules", ["--rule", "allow all #"], ["--rule", "deny read secret/#"]),
    ("roles", ["--rule", "deny read secret/#"], ["--rule", "allow read a"]),
    ("roles", ["--max-connections", "1"], ["--rule", "allow read a"]),
    ("attributes", ["--rule", "deny read ${attr.site}/#", "--rule", "allow all #"], ["--attribute", "site=hall"]),
], ids=["deny-rule", "deny-role", "limit", "attribute"])
def test_the_api_removes_no_restriction_that_an_import_omits(cluster, broker, field, role, user):
    api, url = cluster.apis[0], f"/mainstay/v1/spaces/{broker.id}/users"
    broker.cli("role", "set", "site", *role)
    broker.user("ann", "--role", "site", *user)
    (before,) = api.get(url)["users"]
    whole = {key: before[key] for key in ("name", "rules", "roles", "attributes") if key in before}
    other = {"rules": [{"effect": "ALLOW", "action": "READ", "filter": "a"}], "roles": ["readwrite"], "attributes": {"a": "b"}}
    for value in (type(other[field])(), other[field]):
        status, error = api.call("POST", f"{url}:import", {"users": [whole | {field: value}]})
        assert status == 400 and error["code"] == PRECONDITION and f"users[0].{field}: " in error["message"], error
    assert api.get(url)["users"] == [before]
    assert api.call("POST", f"{url}:import", {"users": [whole]}) == (200, {"updated": "1"})


def test_an_import_puts_no_allowing_role_before_a_denying_one(broker, file):
    broker.cli("role", "set", "guard", "--rule", "deny all secret/#")
    broker.user("ann", "--role", "guard", "--role", "readwrite")
    file.write_text("name,password\nann,hunter2\n")
    code, _, err = broker.run("user", "import", file, "--role", "readonly", "--role", "guard")
    assert code == 1 and "omits or overrides" in err, err
    assert broker.run("user", "import", file, "--role", "guard", "--role", "readonly")[0] == 0


def test_no_issuer_is_imported_after_its_users_have_failed(cluster, broker, tmp_path):
    export = tmp_path / "export"
    broker.user("eve", "--role", "readonly")
    broker.cli("user", "disable", "eve")
    broker.cli("issuer", "set", "factory", "--ca-cert", pki.root(tmp_path).file(), "--create", "--role", "readwrite")
    cli(cluster, "export", export, "--folder-id", cluster.folder_id)
    broker.cli("issuer", "delete", "factory")
    broker.cli("user", "delete", "eve")
    (export / "access.json").write_text((export / "access.json").read_text().replace('"readonly"', '"raedonly"'))
    code, _, err = cluster.run("import", export, "--skip-conflicts")
    assert code == 1 and "no issuer or route is written" in err and broker.cli("issuer", "list") == [], err


def test_an_entry_is_skipped_with_the_conflicting_role_or_user_that_it_needs(cluster, broker, tmp_path):
    export = tmp_path / "export"
    broker.cli("role", "set", "site", "--rule", "allow read site/#")
    broker.user("ann", "--role", "site")
    broker.user("bob", "--role", "readonly")
    broker.cli("user", "add", "--anonymous", "--rule", "allow read public/#")
    broker.cli("issuer", "set", "factory", "--ca-cert", pki.root(tmp_path).file(), "--create", "--role", "site")
    broker.cli("route", "set", "--listener", "ws", "--allow-anonymous")
    cli(cluster, "export", export, "--folder-id", cluster.folder_id)

    cli(cluster, "route", "delete", "--listener", "ws")
    broker.cli("issuer", "delete", "factory")
    for name in ("ann", "bob"):
        broker.cli("user", "delete", name)
    broker.cli("role", "set", "site", "--rule", "allow all #")
    broker.cli("user", "update", "--anonymous", "--rule", "allow all #")
    code, _, err = cluster.run("import", export, "--skip-conflicts")
    assert code == 0 and f'the user "ann" of {broker.id} is skipped, because it depends' in err, err
    assert {user.get("name") for user in broker.cli("user", "list")} == {None, "bob"}
    assert broker.cli("issuer", "list") == [] and cli(cluster, "route", "list") == []
