"""pause.py CATATONIT: writes the image of the pods' sandbox container to standard output, since the rig cannot pull one."""

import hashlib
import io
import json
import subprocess
import sys
import tarfile
from pathlib import Path


def archive(files: dict[str, bytes]) -> bytes:
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w") as tar:
        for path, content in files.items():
            entry = tarfile.TarInfo(path)
            entry.size, entry.mode = len(content), 0o755
            tar.addfile(entry, io.BytesIO(content))
    return data.getvalue()


layer = archive({"pause": Path(sys.argv[1]).read_bytes()})
config = {
    "os": "linux",
    "architecture": subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip(),
    "config": {"User": "65535:65535", "Entrypoint": ["/pause", "-P"]},
    "rootfs": {"type": "layers", "diff_ids": ["sha256:" + hashlib.sha256(layer).hexdigest()]},
}
manifest = [{"Config": "config.json", "RepoTags": ["localhost/pause:1"], "Layers": ["layer.tar"]}]
parts = {"layer.tar": layer, "config.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}
sys.stdout.buffer.write(archive(parts))
