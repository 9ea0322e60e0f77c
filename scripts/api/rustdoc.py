"""Runs rustdoc on the library crates of a workspace, and reads its JSON."""

import json
import os
import subprocess
from pathlib import Path
from typing import Any

Json = Any

FORMATS = range(55, 58)
TOOLCHAIN = "1.95.0"
# Private items are needed to expand private type aliases, and to see which fields prevent a struct literal.
FLAGS = "-Z unstable-options --output-format json --document-hidden-items --document-private-items --cap-lints allow"


class CannotCheck(Exception):
    """The check could not run. The message says why."""


def cargo(*args: str) -> str:
    env = os.environ | {"RUSTDOC": str(Path(__file__).resolve().with_name("unstable-rustdoc")), "RUSTDOCFLAGS": FLAGS}
    done = subprocess.run(["cargo", *args], env=env, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise CannotCheck(f"cargo {args[0]} failed:\n{done.stderr}")
    return done.stdout


def read(path: Path) -> Json:
    crate = json.loads(path.read_bytes())
    if crate["format_version"] not in FORMATS:
        raise CannotCheck(
            f"rustdoc wrote JSON format {crate['format_version']}, but this check reads {FORMATS[0]} to {FORMATS[-1]}. "
            f"Run it with RUSTUP_TOOLCHAIN={TOOLCHAIN}, or extend FORMATS in scripts/api/rustdoc.py and run its tests."
        )
    return crate


def document() -> dict[str, Json]:
    """The JSON of each library crate of the workspace in the current directory, by crate name."""
    metadata = json.loads(cargo("metadata", "--no-deps", "--format-version", "1"))
    # `--examples` enables the features of dev-dependencies, so what `cargo clippy --all-targets` built is reused.
    cargo("doc", "--quiet", "--workspace", "--no-deps", "--all-features", "--lib", "--examples")
    targets = [target for package in metadata["packages"] for target in package["targets"]]
    names = sorted(target["name"] for target in targets if "lib" in target["kind"])
    return {name: read(Path(metadata["target_directory"], "doc", f"{name}.json")) for name in names}
