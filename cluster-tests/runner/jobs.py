"""What `cluster-tests/run` runs."""

import os
import sys
from dataclasses import replace
from pathlib import Path

from runner.schedule import Job, Load, Tier

BACKGROUND, LIGHT, TIMED, BUSY, HEAVY, EXCLUSIVE = Load
PYTEST_OPTIONS = "-q -rs -p no:cacheprovider --disable-plugin-autoload --durations=5"
PYTEST = f'"$PYTHON" -m pytest {PYTEST_OPTIONS}'
# Without site packages, so that the first tier cannot depend on what a machine happens to have.
BARE_PYTEST = f'PYTHONPATH="$TARGET/pytest" "$SYSTEM_PYTHON" -S -m pytest {PYTEST_OPTIONS}'
HOUR = 3_600

# The modules of cluster-tests/tests that are not LIGHT.
PROCESS_LOADS = {
    **dict.fromkeys(["fence", "slow_links", "kills", "dev", "balancer", "slow_readers", "process"], TIMED),
    **dict.fromkeys(["disk", "consistency", "upgrade", "open_files", "memory"], BUSY),
    **dict.fromkeys(["restart_at_once", "linearizable"], HEAVY),
    "everything": EXCLUSIVE,
}
# These have far more clients or bytes in the long form. With the default timeouts, the nodes of the last two lose their leases
# if they have to share a core with other jobs.
LONG_PROCESS_LOADS = {"members": HEAVY, "restart": EXCLUSIVE, "large_messages": EXCLUSIVE}
# Only the long form asserts tight time limits.
SHORT_LOADS = {TIMED: LIGHT, EXCLUSIVE: HEAVY}
# These test with the default lease in both forms. Beside other jobs, their nodes can get too little CPU to keep it.
DEFAULT_LEASE_JOBS = {
    "reconnect-fan-out": "cluster-tests/reconnect/test_fan_out.py",
    "reconnect-handover": "cluster-tests/reconnect/test_handover.py",
    "reconnect-starvation": "cluster-tests/reconnect/test_starvation.py",
}
# These start before the other jobs of their load, so that a run does not end with one of them alone.
LONGEST_JOBS = {"access", "operations", "released-format-6-six-nodes"}
# Those that need the binary of a release.
UPGRADE_TESTS = ["consistency", "upgrade"]
# Left to the long form, because a case with six nodes costs several minutes of CPU time. The short form has a killed node
# of every format, the clusters of three nodes, and the six nodes of the last release without their backup.
LONG_RELEASED_DATA = [
    "one-node", *(f"format-{number}-one-node" for number in range(2, 6)), "format-4-six-nodes", "format-5-six-nodes",
]
LONG_RELEASED_BACKUPS = ["format-6-six-nodes.backup"]
# The files of cluster-tests/integrations that are not LIGHT.
INTEGRATION_LOADS = {
    "data_groups": BUSY, "data_group_nodes": BUSY, "data_group_recovery": BUSY,
    "faults": BUSY, "data_group_operations": BUSY, "bad_targets": BUSY, "kafka": BUSY,
    "transforms": BUSY, "transform_faults": BUSY, "transform_isolation": EXCLUSIVE, "jq": BUSY, "replays": BUSY,
    "released_transforms": BUSY, "site_faults": BUSY,
}
# Only in the long form. Its nine nodes have the default timeouts, and lose their leases if they share a core with other jobs.
LONG_INTEGRATION_LOADS = {"data_group_changes": EXCLUSIVE}

# Reuses the build of `cargo run --release`. The programs get a path of their own, because the job `build` replaces the broker.
FIRST_TIER_BUILD = 'CARGO_BUILD_BUILD_DIR="$TARGET" cargo build $LOCKED --release --target-dir "$TARGET/first"'
# The files of cluster-tests/access that need only pytest.
FIRST_TIER_ACCESS = [f"cluster-tests/access/test_{name}.py" for name in ("users", "permissions", "groups")]
# The files of cluster-tests/mqtt that need Mosquitto or strace, and so are not in the first tier.
MQTT_TOOLS = [f"cluster-tests/mqtt/v5/test_{name}.py" for name in ("unsent_expired", "slow_clock_steps")]
# Optimization would take longer than it saves. The job `clippy` sets LINT_CORE. `.ci/run` sets it for the first tier too, which
# otherwise needs no Clippy, so that both share one build.
CORE_BUILD = (
    'RUSTC_WORKSPACE_WRAPPER="${LINT_CORE:+$PWD/cluster-tests/runner/linting-rustc}" cargo test $LOCKED -p mainstay-core --lib '
    "--config profile.dev.package.mainstay-core.opt-level=0 --config profile.dev.package.mainstay-core.debug=false"
)

# Only the last step of the broker's build differs between its two binaries, so nothing is compiled twice. The test build leaves
# out main.rs, so Clippy checks it here.
BUILD_LIBRARIES = "cargo build $LOCKED --release --workspace --lib --bin sim --bin fleet"
BUILD_RELEASE = f"""
{BUILD_LIBRARIES}
RUSTC_WRAPPER=clippy-driver cargo rustc $LOCKED --release -p mainstay --bin mainstay -- -C debug-assertions=on -D warnings
cp --remove-destination "$TARGET/release/mainstay" "$TARGET/release/mainstay-shiftable"
cargo rustc $LOCKED --release -p mainstay --bin mainstay -- -C target-feature=+crt-static
touch -r "$TARGET/release/mainstay" "$TARGET/release/built"
"""

CARGO_TEST = "cluster-tests/runner/cargo-test"
LIST_EXECUTABLES = "--no-run --message-format json-render-diagnostics"
RUN_TESTS = '"$SYSTEM_PYTHON" cluster-tests/runner/cargo_tests.py'
# Clippy turns off MIR optimizations, which can make stack frames larger.
RUN_UNIT_TESTS = f"RUST_MIN_STACK=4194304 {RUN_TESTS}"
CORE_TESTS = f'{RUN_UNIT_TESTS} "$TARGET/core-tests.json" --quiet'
SERVER_TESTS, OTHER_TESTS = (
    f'{RUN_UNIT_TESTS} <(grep {option} node/server/Cargo.toml "$TARGET/unit-tests.json") --quiet' for option in ("-F", "-vF")
)
PROCESS_TESTS = f'{RUN_TESTS} "$TARGET/process-tests.json" --test-threads=1 --nocapture'
RAFT_SIMULATION = "cluster::raft::simulation::"
GROUP_BACKLOG = '"$PYTHON" cluster-tests/groups/backlog.py'
SOAK = '"$PYTHON" cluster-tests/soak/soak.py'
INTEGRATION_FAULTS = f"{PYTEST} -s cluster-tests/integrations/test_faults.py"
DATA_GROUP_FAULTS = f"{PYTEST} cluster-tests/integrations/test_data_group_faults.py"
USE_MQLOAD = 'MQLOAD="$TARGET/bench/release/mqload"'
BENCH = f'FLEET_BIN="$TARGET/release/fleet" {USE_MQLOAD} "$PYTHON" cluster-tests/bench/run --check'
BUILD_MQLOAD = 'cargo build --locked --release --manifest-path cluster-tests/bench/mqload/Cargo.toml --target-dir "$TARGET/bench"'
CARGO_INSTALL = "test_cargo_installs_the_commit_and_the_crates"
ALERT_FAULTS = f"{PYTEST} -s cluster-tests/monitoring/test_faults.py"

# Zig has only libSystem of Apple's SDK. `macos-frameworks` lists the few other symbols that dependencies use.
LINK_MACOS = """
export PATH="$TOOLS-macos/zig/bin:$PATH"
export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false
cargo-zigbuild rustc $LOCKED -p mainstay --bin mainstay --target aarch64-apple-darwin --target-dir "$TARGET/macos" \\
  --config profile.dev.package.mainstay-core.opt-level=0 -- -L framework="$PWD/cluster-tests/runner/macos-frameworks"
"""

BUILD_CLIENTS = "cd cluster-tests/clients && PYTHONPATH=.. python3 -c 'import adapters; adapters.rumqttc()'"

# Cargo repeats the warnings of a build that is up to date, and otherwise prints only its waits for locks. A warning thus fails
# this job, but does not keep the tests from running. Only the release build shows code used only by tests.
CLIPPY = f"""
export CARGO_TERM_PROGRESS_WHEN=never LINT_CORE=1
warnings=$({{ {CARGO_TEST} --quiet --no-run && {CARGO_TEST} --quiet --no-run --test process &&
  {CORE_BUILD} --quiet --no-run &&
  {BUILD_LIBRARIES} --quiet; }} 2>&1 | sed '/^ *Blocking waiting for file lock/d') || warnings+=' (cargo failed)'
printf %s "$warnings"
[ -z "$warnings" ]
"""

# Status 3: the clone is shallow. The upgrade tests then skip themselves, and the other tests of their jobs still run.
RELEASED_BINARY = "cluster-tests/released/program {0} || {{ [ $? = 3 ]; echo 'SKIPPED: upgrades: the clone is shallow'; }}"

CARGO_DENY = "cargo-deny $LOCKED --workspace {} --config .deny.toml"
ADVISORIES = f"""
if {CARGO_DENY.format("fetch")} db; then {CARGO_DENY.format("check")} --disable-fetch advisories
else echo 'SKIPPED: advisories: the RustSec database is not reachable'; fi
"""


def environment(root: Path, target: Path, is_ci: bool) -> dict[str, str]:
    """The variables that the commands and the tests use."""
    tools = [f"{target}/tools{suffix}/bin" for suffix in ("", "-actionlint", "-mdbook", "-jq", "-node")]
    return {
        "PATH": ":".join([*tools, os.environ["PATH"], "/usr/sbin", "/sbin"]),
        "TARGET": str(target),
        "TOOLS": f"{target}/tools",
        "PYTHON": f"{root}/cluster-tests/.venv/bin/python",
        "SYSTEM_PYTHON": sys.executable,
        "PYTHONPYCACHEPREFIX": f"{target}/pycache",
        # Many images forbid bytecode files. With the prefix, each process would then compile even the standard library.
        "PYTHONDONTWRITEBYTECODE": "",
        # Helm's library and the other tools in Go have small heaps, which by default they collect very often.
        "GOGC": "400",
        "MAINSTAY_BIN": f"{target}/release/mainstay",
        "LOCKED": "--locked" if is_ci else "",
    }


def all_jobs(is_long: bool) -> list[Job]:
    """In the order in which they start. Timed tests come before heavy ones, so that compilers use the CPU that they leave."""
    def in_form(job: Job) -> Job:
        if is_long or job.tier is Tier.LONG:
            return replace(job, timeout_seconds=max(job.timeout_seconds, 4 * HOUR))
        if job.name in DEFAULT_LEASE_JOBS:
            return job
        # A job at a low priority gets only the CPU time that the others leave.
        timeout = max(job.timeout_seconds, HOUR if job.load is BACKGROUND else 0)
        return replace(job, load=SHORT_LOADS.get(job.load, job.load), timeout_seconds=timeout)

    def rank(job: Job) -> tuple[bool, bool, bool, int, bool]:
        """Cargo is first free for the builds that most tests need, and last for those of the long form."""
        order = [BACKGROUND, TIMED, HEAVY, BUSY, LIGHT, EXCLUSIVE]
        is_long_build = job.tier is Tier.LONG and job.uses_cargo
        is_short = job.name not in LONGEST_JOBS
        return job.tier is not Tier.FIRST, job.name != "process-build", is_long_build, order.index(job.load), is_short

    jobs = [*first_tier(is_long), *builds(is_long), *process_tests(is_long), *suites(is_long), *integration_tests(is_long)]
    return sorted(map(in_form, [*jobs, *static_checks(), *long_checks()]), key=rank)


def first_tier(is_long: bool) -> list[Job]:
    """None has a low priority, which would starve it beside the user's other programs."""

    def suite(name: str, load: Load, *paths: str) -> Job:
        command = f'MAINSTAY_BIN="$TARGET/first/release/mainstay" {BARE_PYTEST} {" ".join(paths)}'
        return Job(name, name, command, load, ("release", "pytest"))

    def cargo(name: str, part: str, command: str, *after: str) -> Job:
        return Job(name, part, command, BUSY, uses_cargo=True, after=after, timeout_seconds=2 * HOUR)

    core_build = f'{CORE_BUILD} {LIST_EXECUTABLES} >"$TARGET/core-tests.json"'
    seeds = f"${{SIM_SEEDS:-{500 if is_long else 150}}}"
    jobs = [
        Job("pytest", "pytest", '"$SYSTEM_PYTHON" cluster-tests/runner/install_pytest.py "$TARGET/pytest"', LIGHT),
        cargo("release", "build", FIRST_TIER_BUILD),
        # Beside the other builds, because it has a profile of its own and mostly uses one core.
        Job("core-build", "core", core_build, BUSY, timeout_seconds=HOUR),
        Job("core", "core", f"PROPTEST_CASES=16 {CORE_TESTS}", BUSY, ("core-build",)),
        cargo("sim-build", "sim", f"{FIRST_TIER_BUILD} --workspace --bin sim", "release"),
        Job("sim", "sim", f'"$TARGET/first/release/sim" --seeds "{seeds}"', BUSY, ("sim-build",)),
        # Its longest handover waits for 2,000 commits, which beside other jobs can exceed the broker's limit of 5 minutes.
        suite("mqtt", EXCLUSIVE if is_long else BUSY, "cluster-tests/mqtt", *(f"--ignore {path}" for path in MQTT_TOOLS)),
        suite("permissions", LIGHT, *FIRST_TIER_ACCESS),
        suite("durability", LIGHT, "cluster-tests/durability"),
    ]
    return [replace(job, tier=Tier.FIRST) for job in jobs]


def builds(is_long: bool) -> list[Job]:
    def cargo(name: str, part: str, command: str, *needs: str) -> Job:
        return Job(name, part, command, BACKGROUND, needs, uses_cargo=True)

    older = ["0.5.0", "0.4.0", "0.3.0", "0.2.0", "0.1.0"] if is_long else []
    releases = "\n".join(map(RELEASED_BINARY.format, ["--require-reuse", *older]))
    tools = ["packages", "python", "npm", "actionlint", "mdbook", "jq", "syft", "seaweedfs"]
    process_build = f'{CARGO_TEST} {LIST_EXECUTABLES} --test process >"$TARGET/process-tests.json"'
    test_build = f'{CARGO_TEST} {LIST_EXECUTABLES} >"$TARGET/unit-tests.json"'
    return [
        *(Job(tool, "tools", f"cluster-tests/runner/install {tool}", LIGHT) for tool in tools),
        # Only one apt-get can run at a time.
        Job("browser", "tools", "cluster-tests/runner/install browser", LIGHT, after=("packages",)),
        # Most tests wait for these two. The other builds follow them, and get the CPU time that the tests leave.
        Job("build", "build", BUILD_RELEASE, HEAVY, timeout_seconds=2 * HOUR),
        Job("process-build", "process", process_build, HEAVY, uses_cargo=True, after=("build",), timeout_seconds=HOUR),
        cargo("cargo-deny", "tools", "cluster-tests/runner/install cargo-deny"),
        Job("released-binary", "process", releases, BACKGROUND, ("build", "packages"), uses_cargo=True, after=("process-build",)),
        Job("test-build", "test", test_build, BACKGROUND, uses_cargo=True, after=("build", "process-build")),
        cargo("clippy", "clippy", CLIPPY, "test-build", "process-build", "build"),
    ]


def static_checks() -> list[Job]:
    return [
        Job("fmt", "fmt", "cargo fmt --all --check", BACKGROUND),
        Job("lint", "lint", '"$PYTHON" cluster-tests/runner/lint.py', BACKGROUND, ("python",), after=("packages",)),
        Job("deny", "lint", CARGO_DENY.format("check") + " licenses bans sources", BACKGROUND, ("cargo-deny",)),
        Job("workflows", "lint", "actionlint .github/workflows/*.yml", BACKGROUND, ("actionlint",), after=("packages",)),
        Job("console-types", "lint", "npm run --silent --prefix cluster-tests/console types", BACKGROUND, ("npm",)),
        Job("console-lint", "lint", "npm run --silent --prefix cluster-tests/console lint", BACKGROUND, ("npm",)),
        Job("book", "book", f"{PYTEST} cluster-tests/book", LIGHT, ("python", "mdbook", "npm", "browser")),
        Job("runner", "lint", f"{PYTEST} cluster-tests/runner", LIGHT, ("python",)),
        Job("bench-page", "lint", f"{PYTEST} cluster-tests/bench", LIGHT, ("python",)),
    ]


def process_tests(is_long: bool) -> list[Job]:
    jobs = []
    loads = PROCESS_LOADS | (LONG_PROCESS_LOADS if is_long else {})
    modules = {path.stem for path in Path("cluster-tests/tests").glob("*.rs")} - {"main"}
    for module in [*PROCESS_LOADS, *sorted(modules - PROCESS_LOADS.keys())]:
        command = f"{PROCESS_TESTS} {'--include-ignored ' if is_long else ''}{module}::"
        needs = ("build", "process-build", "packages", *(["released-binary"] if module in UPGRADE_TESTS else []))
        jobs.append(Job(f"process-{module}", "process", command, loads.get(module, LIGHT), needs))
    return jobs


def suites(is_long: bool) -> list[Job]:
    def suite(name: str, part: str, command: str, load: Load, *needs: str) -> Job:
        return Job(name, part, command, load, ("build", "python", *needs), after=("packages",))

    files = "limits,json_rules,terraform,program,migration,sdk_programs,commands,local_socket,sdk,once"
    server = f"{PYTEST} -W ignore::DeprecationWarning cluster-tests/api/{{{files}}}.py"
    api = {"fleet": HEAVY, "certificates": LIGHT, "records": LIGHT, "revocation": TIMED, "log": LIGHT, "nightly": BUSY}
    descriptors = '"$TARGET/ci/release/examples/descriptors" | "$PYTHON" cluster-tests/api/descriptors.py --set /dev/stdin'
    interface = 'cluster-tests/released/check_interface.py --bin "$MAINSTAY_BIN" --checkout .'
    mqload = ["scale-build"] if is_long else []
    rumqttc = ["clients-build"] if is_long else []
    unit = f"MAINSTAY_LONG=0 {SERVER_TESTS} --skip {RAFT_SIMULATION}"
    raft = f"{SERVER_TESTS} {RAFT_SIMULATION}{'' if is_long else ' --skip every_planted_bug'}"
    access = f"{PYTEST} -s cluster-tests/access {' '.join(f'--ignore {path}' for path in FIRST_TIER_ACCESS)}"
    reconnect = f"{PYTEST} -s cluster-tests/reconnect {' '.join(f'--ignore {path}' for path in DEFAULT_LEASE_JOBS.values())}"
    return [
        # Two jobs, because they are often the last ones, and the server's tests use only one core.
        Job("test-server", "test", unit, HEAVY, ("test-build",), after=("packages",)),
        Job("test-others", "test", f"MAINSTAY_LONG=0 {OTHER_TESTS}", BUSY, ("test-build",), after=("packages",)),
        Job("raft-sim", "raft-sim", raft, BACKGROUND, ("test-build",)),
        suite("chart", "chart", f"{PYTEST} cluster-tests/chart -k 'not {CARGO_INSTALL}'", BUSY, "cargo-deny", "syft"),
        suite("dev", "process", 'cluster-tests/runner/try-dev "$MAINSTAY_BIN"', LIGHT),
        suite("api-server", "api", server, BUSY, "packages"),
        *(suite(f"api-{name}", "api", f"{PYTEST} cluster-tests/api/{name}.py", load, "packages") for name, load in api.items()),
        suite("api-operations", "api", f"{PYTEST} cluster-tests/api/operations.py", LIGHT, "packages", "released-binary"),
        Job("api-descriptors", "api", descriptors, LIGHT, ("python", "test-build")),
        suite("access", "access", access, HEAVY if is_long else BUSY, "packages", "released-binary"),
        suite("devices", "clients", f"{PYTEST} cluster-tests/devices", HEAVY, "released-binary"),
        suite("expiry", "clients", f"{PYTEST} {' '.join(MQTT_TOOLS)}", BUSY, "packages"),
        suite("operations", "operations", f"{PYTEST} cluster-tests/operations", BUSY, "packages"),
        suite("console", "console", 'PYTHONPATH=cluster-tests "$PYTHON" cluster-tests/console/run.py', HEAVY, "npm", "browser"),
        *(suite(f"monitoring-{name}", "monitoring", f"{PYTEST} cluster-tests/monitoring/test_{name}.py", LIGHT, "packages")
          for name in ("rules", "queries")),
        suite("monitoring-faults", "monitoring", f"MAINSTAY_LONG=0 {ALERT_FAULTS}", TIMED, "packages"),
        suite("clients", "clients", '"$PYTHON" cluster-tests/clients/clients.py', LIGHT, "packages", *rumqttc),
        suite("differential", "clients", f"{PYTEST} cluster-tests/differential", BUSY, "packages",
              *(["released-binary"] if is_long else [])),
        suite("groups-failover", "groups", '"$PYTHON" cluster-tests/groups/failover.py', BUSY, "packages"),
        suite("streams", "streams", f"{USE_MQLOAD} {PYTEST} -s cluster-tests/streams", EXCLUSIVE if is_long else BUSY, "packages",
              "released-binary", *mqload),
        suite("backup", "backup", f"{PYTEST} -s cluster-tests/backup", EXCLUSIVE if is_long else BUSY, "seaweedfs",
              "released-binary"),
        *released_data(is_long),
        Job("released-scripts", "released", f"{PYTEST} cluster-tests/released", LIGHT, ("python",)),
        suite("released-interface", "released", interface, LIGHT),
        suite("reconnect", "process", f"{USE_MQLOAD} {reconnect}", EXCLUSIVE, *mqload),
        *(suite(name, "process", f"{PYTEST} -s {path}", EXCLUSIVE) for name, path in DEFAULT_LEASE_JOBS.items()),
        Job("storm", "process", "python3 cluster-tests/mqtt/storm.py", EXCLUSIVE, ("build",)),
        Job("overload", "process", "python3 cluster-tests/mqtt/overload.py", HEAVY, ("build",)),
    ]


def integration_tests(is_long: bool) -> list[Job]:
    jobs = []
    loads = INTEGRATION_LOADS | (LONG_INTEGRATION_LOADS if is_long else {})
    for path in sorted(Path("cluster-tests/integrations").glob("test_*.py")):
        name = path.stem.removeprefix("test_")
        if name == "data_group_faults":  # Among the long checks.
            continue
        # Its long forms are jobs of their own.
        command = f"MAINSTAY_LONG=0 {INTEGRATION_FAULTS}" if name == "faults" else f"{PYTEST} {path}"
        load, job = loads.get(name, LIGHT), f"integrations-{name.replace('_', '-')}"
        uses_release = name in ("full_backlogs", "bridge_uplink") or is_long and name == "secrets"
        needs = ("build", "python", *(["released-binary"] if uses_release else []))
        needs += {"jq": ("jq",), "released_transforms": ("jq", "released-binary")}.get(name, ())
        tier = Tier.LONG if name in LONG_INTEGRATION_LOADS else Tier.ALL
        jobs.append(Job(job, "integrations", command, load, needs, after=("packages",), tier=tier))
    return jobs


def released_data(is_long: bool) -> list[Job]:
    """A job for each manifest. An archive and the backups of the same name share its ports, so they run in sequence."""
    jobs = []
    for manifest in sorted(Path("cluster-tests/released/data").glob("*.json.gz")):
        name = manifest.name.removesuffix(".json.gz")
        backups = sorted(backup.name for backup in manifest.parent.glob(f"{name}.b*"))
        cases = [name, *(backup for backup in backups if is_long or backup not in LONG_RELEASED_BACKUPS)]
        command = f'cluster-tests/released/check_data.py --bin "$MAINSTAY_BIN" {" ".join(f"--case {case}" for case in cases)}'
        load, tier = BUSY if "six-nodes" in name else LIGHT, Tier.LONG if name in LONG_RELEASED_DATA else Tier.ALL
        jobs.append(Job(f"released-{name}", "released", command, load, ("build", "python"), after=("packages",), tier=tier))
    return jobs


def long_checks() -> list[Job]:
    plants = "cargo run $LOCKED --release -p cluster-tests --features plant --bin sim -- --plants"
    core = "--config profile.release.package.mainstay-core"
    checks = f"{core}.debug-assertions=true {core}.overflow-checks=true"
    codec = ('MAINSTAY_LONG=1 CARGO_BUILD_BUILD_DIR="$TARGET" '
             f'cargo test $LOCKED --release {checks} --target-dir "$TARGET/ci" --workspace --test codec -- --nocapture')
    install = f"MAINSTAY_LONG=1 {PYTEST} cluster-tests/chart -k {CARGO_INSTALL}"
    kubernetes = "cluster-tests/kubernetes/run"
    keycloak = 'cluster-tests/runner/install keycloak && PYTHONPATH=cluster-tests "$PYTHON" cluster-tests/console/keycloak.py'
    jobs = [
        # With all property cases. The core has no clock, so a low priority cannot make its tests time out.
        Job("test-core", "test", CORE_TESTS, BACKGROUND, ("core-build",)),
        # Only the name of a doc test has a line number. `--doc` would also compile the broker's library, which has none.
        Job("test-doc", "test", f"{CARGO_TEST} -- --quiet '(line'", BACKGROUND, ("test-build",), uses_cargo=True),
        Job("api-go", "api", f"{PYTEST} cluster-tests/api/sdk_go.py", HEAVY, ("build", "python", "packages")),
        Job("console-keycloak", "console", keycloak, HEAVY, ("build", "python", "npm", "browser")),
        Job("clients-build", "clients", BUILD_CLIENTS, BACKGROUND, uses_cargo=True, after=("build",)),
        Job("groups-backlog", "groups", GROUP_BACKLOG, HEAVY, ("build", "python"), after=("packages",)),
        Job("groups-backlog-long", "groups", f"{GROUP_BACKLOG} --long", EXCLUSIVE, ("build", "python")),
        Job("soak", "soak", f"{PYTEST} cluster-tests/soak && {SOAK}", BUSY, ("build", "python")),
        Job("soak-long", "soak", f"{SOAK} --long", LIGHT, ("build", "python")),
        *(Job(f"integrations-{name}-long", "integrations", f"MAINSTAY_LONG=1 {INTEGRATION_FAULTS} -k {test}", EXCLUSIVE,
              ("build", "python", "packages")) for name, test in (("faults", "no_message_is_lost"), ("catch-up", "catch_up"))),
        Job("integrations-data-group-faults", "integrations", f"MAINSTAY_LONG=1 {DATA_GROUP_FAULTS}", HEAVY,
            ("build", "python", "packages")),
        Job("monitoring-faults-long", "monitoring", f"MAINSTAY_LONG=1 {ALERT_FAULTS}", LIGHT, ("build", "python", "packages")),
        Job("scale-build", "scale", BUILD_MQLOAD, BACKGROUND, uses_cargo=True, after=("build",)),
        *(Job(row, "scale", f"{BENCH} {row} --rounds 15 --secs 1", EXCLUSIVE, ("build", "python", "packages", "scale-build"))
          for row in ("large-fleet", "large-fleet-groups", "scale-partitioned", "scale-partitioned-kafka")),
        Job("kubernetes", "kubernetes", kubernetes, EXCLUSIVE, ("build", "python", "cargo-deny", "released-binary", "seaweedfs")),
        Job("deployment", "deployment", f"{PYTEST} cluster-tests/deployment", HEAVY,
            ("build", "python", "packages", "cargo-deny", "released-binary"), after=("browser",)),
        # Without optimization, its inputs would take hours.
        Job("codec-long", "test", codec, BACKGROUND, ("build",), uses_cargo=True),
        Job("cargo-install", "chart", install, BACKGROUND, ("python",), uses_cargo=True, after=("build",)),
        Job("macos-tools", "tools", "cluster-tests/runner/install macos-tools", LIGHT),
        Job("macos", "macos", LINK_MACOS, BACKGROUND, ("macos-tools",), uses_cargo=True, after=("build",)),
        Job("advisories", "lint", ADVISORIES, LIGHT, ("cargo-deny",)),
        Job("sim-plants", "sim", plants, BACKGROUND, uses_cargo=True, after=("build",)),
    ]
    return [replace(job, tier=Tier.LONG) for job in jobs]
