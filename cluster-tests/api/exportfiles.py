"""Generates the files of an export as a customer brings them, compares folders of them, and breaks them.

The files are those of the service's migration guide; keys and passwords, which no export has, stand apart.
"""

import glob
import json
import os
import random

from cryptography.hazmat.primitives.asymmetric import ec

from identities import certificate, fingerprint

FOLDER = "b1gfleet000000000000"
TIME = "2023-04-05T06:07:08.901Z"
ALPHABET = "abcdefghijklmnopqrstuvwxyz0123456789"


class Fleet:
    """A generated fleet, on disk in `export`, `secrets` and `passwords.csv` of a folder."""

    def __init__(self, folder, registries=3, devices=1_000, brokers=2, aliases=2, keys=6, seed=1, folder_id=FOLDER):
        self.export, self.secrets = os.path.join(folder, "export"), os.path.join(folder, "secrets")
        os.makedirs(self.export)
        os.makedirs(self.secrets)
        self.folder_id, self.chance = folder_id, random.Random(seed)
        self.registries = [self.id() for _ in range(registries)]
        self.brokers = [self.id() for _ in range(brokers)]
        self.devices = [self.id() for _ in range(devices)]
        self.write("registries.json", [self.space(id, f"registry-{n}") for n, id in enumerate(self.registries)])
        self.write("brokers.json", [self.space(id, f"broker-{n}") for n, id in enumerate(self.brokers)])
        for field, group in ("registry_id", self.registries), ("broker_id", self.brokers):
            for id in group:
                self.write(f"{field[:-3]}-certs-{id}.json", [self.certificate(field, id, True)])
        for place, registry in enumerate(self.registries):
            self.registry_files(place, registry, aliases, keys)
        self.passwords = {id: f"Passw0rd-{id}" for id in self.registries + self.brokers + self.devices[:keys]}
        self.csv = os.path.join(folder, "passwords.csv")
        with open(self.csv, "w") as file:
            file.write("id,password\n" + "".join(f"{id},{word}\n" for id, word in self.passwords.items()))

    def id(self):
        return "are" + "".join(self.chance.choice(ALPHABET) for _ in range(17))

    def space(self, id, name):
        return {"id": id, "folder_id": self.folder_id, "created_at": TIME, "name": name, "description": "made for a test",
                "labels": {"made": "yes"}, "status": "ACTIVE", "log_options": {"min_level": "INFO"}}

    def certificate(self, field, id, kept):
        pem = certificate(id, self.secrets)[0] if kept else certificate(id)
        return {field: id, "fingerprint": fingerprint(pem), "certificate_data": pem, "created_at": TIME}

    def registry_files(self, place, registry, aliases, keys):
        """Device number n belongs to the registry n modulo their count."""
        devices, listed = [], []
        os.makedirs(os.path.join(self.export, f"device-certs-{registry}"))
        for number in range(place, len(self.devices), len(self.registries)):
            id = self.devices[number]
            prefixes = [f"$devices/{id}/", f"$devices/{id}/events/", f"$devices/{id}/state/2/"]
            own = {f"fleet/{number}/{n}/": prefix for n, prefix in enumerate(prefixes[:aliases])}
            devices.append({"id": id, "registry_id": registry, "created_at": TIME, "name": f"device-{number}",
                            "labels": {"lot": "l0"}, "status": "ACTIVE", "topic_aliases": own})
            listed += [{"device_id": id, "topic_prefix": prefix, "alias": alias} for alias, prefix in own.items()]
            self.write(f"device-certs-{registry}/{id}.json", [self.certificate("device_id", id, number < keys)])
        self.write(f"devices-{registry}.json", devices)
        self.write(f"aliases-{registry}.json", listed)

    def write(self, name, value):
        with open(os.path.join(self.export, name), "w") as file:
            json.dump(value, file, indent=2)

    def registry_of(self, device):
        return self.registries[self.devices.index(device) % len(self.registries)]

    def files_of(self, id):
        return os.path.join(self.secrets, f"{id}.pem"), os.path.join(self.secrets, f"{id}.key")


def content(folder):
    """All files as name -> entries in an order of their own; PEM without differences of line breaks."""
    found = {}
    for path in glob.glob(f"{folder}/**/*.json", recursive=True):
        with open(path) as file:
            entries = json.load(file)
        for entry in entries:
            if "certificate_data" in entry:
                entry["certificate_data"] = "".join(entry["certificate_data"].split())
        found[os.path.relpath(path, folder)] = sorted(entries, key=lambda entry: json.dumps(entry, sort_keys=True))
    return found


def replace(old, new):
    """The first occurrence in the file."""
    def change(path):
        with open(path) as file:
            text = file.read()
        assert old in text, f"{path} has no {old}"
        return rewrite(text.replace(old, new, 1).encode("utf-8", "surrogateescape"))(path)
    return change


def rewrite(data):
    def change(path):
        with open(path, "wb") as file:
            file.write(data)
        return path
    return change


def rename(name):
    def change(path):
        target = os.path.join(os.path.dirname(path), name)
        os.rename(path, target)
        return target
    return change


def cut(path):
    with open(path, "rb") as file:
        data = file.read()
    return rewrite(data[:len(data) // 2])(path)


def copy_to_next(path):
    """The second file of a folder gets the contents of the first, under its own ID."""
    following = sorted(glob.glob(os.path.join(os.path.dirname(path), "*")))[1]
    first, second = (os.path.basename(p)[:-len(".json")] for p in (path, following))
    with open(path) as file:
        text = file.read()
    return rewrite(text.replace(first, second).encode())(following)


def twice(path):
    """The first entry of an array stands in it a second time."""
    with open(path) as file:
        entries = json.load(file)
    return rewrite(json.dumps(entries + entries[:1], indent=2).encode())(path)


def of_another_curve(path):
    """A certificate that no handshake can prove here."""
    with open(path) as file:
        entries = json.load(file)
    entries[0]["certificate_data"] = certificate("refused", curve=ec.SECP521R1())
    return rewrite(json.dumps(entries, indent=2).encode())(path)


# Name, beginning of the file's name (of a folder its first file), what is done, a part of the message, and whether
# the message has a line and column.
BREAKS = [
    ("bad-id", "registries.json", replace('"id": "are', '"id": "ARE'), "expected an ID of 20 characters from a-z and 0-9", True),
    ("bad-time", "registries.json", replace('"2023-', '"Jan 2023-'), "must be a time in RFC 3339", True),
    ("bad-name", "brokers.json", replace('"broker-0"', '"broker 0"'), 'the name "broker 0" must have', True),
    ("bad-label", "registries.json", replace('"made":', '"Made":'), 'the label "Made"', True),
    ("bad-level", "registries.json", replace('"INFO"', '"LOUD"'), "unknown log level", True),
    ("bad-status", "devices-", replace('"ACTIVE"', '"DELETING"'), "it is being deleted", True),
    ("name-twice", "registries.json", replace('"registry-1"', '"registry-0"'), "in its folder, first used at", True),
    ("wrong-type", "devices-", replace('"created_at": "', '"created_at": 5, "x": "'), "created_at must be a string", True),
    ("broken-json", "devices-", replace('"status":', '"status"'), "invalid JSON", True),
    ("cut-off", "devices-", cut, "unexpected end of file", True),
    ("empty-file", "brokers.json", rewrite(b""), "the file is empty", False),
    ("no-array", "brokers.json", rewrite(b"{}"), "expected an array", True),
    ("utf-16", "brokers.json", rewrite("[]".encode("utf-16")[:-1]), "UTF-16", False),
    ("bad-utf-8", "brokers.json", replace("made for a test", "\udce9"), "UTF-8", False),
    ("wrong-file-name", "brokers.json", rename("broker.json"), "no file of an export has this name", False),
    ("unknown-registry", "aliases-", rename("aliases-are00000000000000000.json"), "there is no registry are000000", False),
    ("alias-of-another", "devices-", replace('"$devices/are', '"$devices/ard'), "it must stand for $devices/", True),
    ("alias-prefix", "devices-", replace('"fleet/0/0/"', '"fleet/"'), "overlap", True),
    ("alias-reserved", "devices-", replace('"fleet/0/0/"', '"$me/"'), "must not be empty or begin with $", True),
    ("alias-differs", "aliases-", replace('/events/"', '/commands/"'), "here and for", True),
    ("unknown-device", "device-certs-", rename("are00000000000000000.json"), "there is no device are000000", False),
    ("bad-pem", "device-certs-", replace("MII", "!!!"), "malformed PEM", True),
    ("no-certificate", "device-certs-", replace("-----BEGIN", "BEGIN"), "the block CERTIFICATE has no BEGIN line", True),
    ("certificate-twice", "device-certs-", copy_to_next, "already, at", True),
    ("registry-twice", "registries.json", twice, "duplicate ID", True),
    ("device-twice", "devices-", twice, "duplicate ID", True),
    ("other-curve", "device-certs-", of_another_curve, "P-256", True),
    ("other-device", "device-certs-", replace('"device_id": "are', '"device_id": "ard'), "device", True),
]


def break_file(folder, begins, change):
    """Breaks a file of the folder; its name from there."""
    paths = sorted(glob.glob(os.path.join(folder, begins + "*")))
    # Of several the one with device 0, whose aliases are named above.
    path = paths[0]
    for other in paths:
        if os.path.isfile(other) and "fleet/0/0/" in open(other).read():
            path = other
            break
    if os.path.isdir(path):
        path = sorted(glob.glob(os.path.join(path, "*")))[0]
    return os.path.relpath(change(path), folder)
