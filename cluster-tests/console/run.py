"""Runs the console's browser tests against a cluster of three nodes. Arguments name test files; the default is all."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from support.cluster import Cluster


def main() -> int:
    directory = Path(__file__).parent
    names = sys.argv[1:] or sorted(path.name for path in directory.glob("*.test.js"))
    # `node --test` would start a process, and so a browser, for each file.
    imports = "".join(f'import "./{name}";' for name in names)
    # A failed cleanup skips the later ones, whose sockets would keep the process alive.
    command = ["node", "--test-force-exit", "--test-reporter=spec", "--input-type=module", "--eval", imports]
    environment = dict(os.environ)
    with (
        tempfile.TemporaryDirectory() as secrets,
        Cluster(3, environment={**environment, "MAINSTAY_SECRETS_DIRECTORY": secrets}) as cluster,
    ):
        environment |= {"MAINSTAY_BIN": cluster.program, "MAINSTAY_DEV_DATA": str(cluster.data), "SECRETS_DIRECTORY": secrets}
        status = subprocess.run(command, cwd=directory, env=environment, check=False).returncode
        assert not cluster.panics()
        return status


if __name__ == "__main__":
    sys.exit(main())
