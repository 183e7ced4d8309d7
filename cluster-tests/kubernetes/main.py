"""Runs the chart on a real Kubernetes by the commands of the manual, and prints a table of the steps."""

import argparse
import os
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from buckets import continuous_backup
from helm_versions import helm_3_to_4
from mistakes import MISTAKES
from release import Release, Step
from repairs import REPAIR_SCENARIOS
from scenarios import LATEST, ORDER
from volume_copies import snapshots
from ways_back import WAYS_BACK

SCENARIOS = {
    one.__name__: one for one in [*ORDER, *MISTAKES, *REPAIR_SCENARIOS, *WAYS_BACK, helm_3_to_4, snapshots, continuous_backup]
}
# The release that a scenario starts from.
STARTS_FROM = {
    "data_groups": LATEST,
    "helm_3_to_4": LATEST,
    "upgrade": LATEST,
    "upgrade_0_5": "0.5.0",
    "upgrade_0_4": "0.4.0",
    "upgrade_0_3": "0.3.0",
    "upgrade_0_2": "0.2.0",
    "refused_value": "0.4.0",
}


def run(name: str, helm: int, logs: Path) -> tuple[list[Step], bool]:
    log = logs / f"kubernetes-{name}-helm{helm}.log"
    with Release(name, helm, log) as release:
        try:
            release.create_namespace()
            SCENARIOS[name](release)
        except Exception:
            print(f"FAILED: {name} with Helm {helm}; see {log}\n{traceback.format_exc()}")
            release.log_state()
            return release.steps, False
        return release.steps, True


def main() -> int:
    parser = argparse.ArgumentParser(prog="cluster-tests/kubernetes/run", description=__doc__)
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help=f"{', '.join(SCENARIOS)} (default: all)")
    parser.add_argument("--helm", type=int, choices=[3, 4], action="append", help="major version of Helm (default: both)")
    parser.add_argument("--jobs", type=int, default=4, help="scenarios that run at once (default: 4)")
    parser.add_argument("--list-releases", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("--needs-bucket", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("--check-arguments", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if unknown := set(options.scenarios) - SCENARIOS.keys():
        parser.error(f"no scenario {', '.join(sorted(unknown))}; expected {', '.join(SCENARIOS)}")
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    if options.list_releases:
        # Building a release takes minutes.
        print(*sorted({STARTS_FROM[name] for name in options.scenarios or SCENARIOS if name in STARTS_FROM}))
    if options.needs_bucket:
        return int(continuous_backup.__name__ not in (options.scenarios or SCENARIOS))
    if options.check_arguments or options.list_releases:
        return 0

    logs = Path(os.environ["TARGET"], "test-logs")
    logs.mkdir(exist_ok=True)
    cases = [(name, helm) for name in dict.fromkeys(options.scenarios or SCENARIOS) for helm in set(options.helm or [3, 4])]
    if ("helm_3_to_4", 3) in cases and ("helm_3_to_4", 4) in cases:  # It uses both versions itself.
        cases.remove(("helm_3_to_4", 3))
    with ThreadPoolExecutor(options.jobs) as pool:
        results = list(pool.map(lambda case: run(case[0], case[1], logs), cases))

    print("\n| scenario | Helm | step | seconds | acknowledged | lost | longest wait for a PUBACK, s |")
    print("| --- | ---: | --- | ---: | ---: | ---: | ---: |")
    for (name, helm), (steps, has_passed) in zip(cases, results, strict=True):
        for step in steps:
            counts = f"{step.acknowledged} | {step.lost} | {step.longest_wait:.1f}" if step.acknowledged else "| |"
            print(f"| {name} | {helm} | {step.name} | {step.seconds:.0f} | {counts} |")
        if not has_passed:
            print(f"| {name} | {helm} | **FAILED** | | | | |")
    every = [step for steps, _ in results for step in steps]
    acknowledged, lost = sum(step.acknowledged for step in every), sum(step.lost for step in every)
    print(f"\n{len(every)} steps, {acknowledged} acknowledged messages, {lost} lost")
    return int(not all(has_passed for _, has_passed in results))


if __name__ == "__main__":
    sys.exit(main())
