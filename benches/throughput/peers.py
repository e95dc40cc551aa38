"""The pinned versions of the systems that distdb is compared with, installed from conda-forge."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
VERSIONS = {"postgresql": "18.6", "valkey-server": "9.1.0", "rocksdb": "11.8.1", "etcd": "3.4.16"}
# Generates the Rust bindings of RocksDB.
BUILD_TOOLS = {"libclang": "22.1.6"}


def install(prefix: Path, versions: dict[str, str]) -> None:
    """Does nothing if exactly these versions are there."""
    if all(any((prefix / "conda-meta").glob(f"{name}-{version}-*.json")) for name, version in versions.items()):
        return
    installer = next(filter(None, map(shutil.which, ("micromamba", "mamba", "conda"))), None)
    action = "install" if (prefix / "conda-meta").exists() else "create"
    packages = [f"{name}={version}" for name, version in versions.items()]
    arguments = [action, "-y", "-p", str(prefix), "--override-channels", "-c", "conda-forge", *packages]
    if installer is None:
        sys.exit(f"install micromamba or conda, which is needed for: micromamba {' '.join(arguments)}")
    subprocess.run([installer, *arguments], check=True, stdout=sys.stderr)


def build_compare(prefix: Path) -> Path:
    """Builds tools/compare against the installed RocksDB. This compiles distdb once more, and not RocksDB."""
    tools, folder = prefix.with_name(f"{prefix.name}-clang"), ROOT / "tools" / "compare"
    install(tools, BUILD_TOOLS)
    headers = subprocess.check_output(["cc", "-print-file-name=include"], text=True).strip()
    variables = {
        "ROCKSDB_LIB_DIR": str(prefix / "lib"),
        "LIBCLANG_PATH": str(tools / "lib"),
        "BINDGEN_EXTRA_CLANG_ARGS": f"-I{headers}",
    }
    command = ["cargo", "rustc", "--release", "--target-dir", "target", "--no-default-features", "--features"]
    command += ["rocksdb", "--", "-C", f"link-arg=-Wl,-rpath,{prefix / 'lib'}"]
    subprocess.run(command, cwd=folder, env={**os.environ, **variables}, check=True)
    return folder / "target" / "release" / "compare"
