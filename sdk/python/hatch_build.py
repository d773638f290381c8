"""Generates the stubs while the wheel is built, so that they cannot be stale."""

import re
import shutil
import subprocess
import sys
import tempfile
from importlib.metadata import version as version_of
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

# The top-level package `portcullis` belongs to another project. Only Python's module paths change, not Protobuf's names.
MODULE_PATH = re.compile(r"(?<=from )portcullis(?=\.v1 import)|\bportcullis(?=\.v1\.\w+_pb2)")


class Stubs(BuildHookInterface):  # type: ignore[type-arg]
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if version == "editable":
            raise ValueError("an editable install would lack the generated stubs: install without `-e`")
        self.scratch = Path(tempfile.mkdtemp())
        root = Path(self.root)
        # An sdist has its own copy of the protos.
        stubs = generate(root / "proto" if (root / "proto").is_dir() else root.parents[1] / "proto", self.scratch)
        build_data["force_include"][str(stubs)] = "portcullis_client/v1"
        protobuf = re.findall(r"Protobuf Python Version: (\S+)", (stubs / "common_pb2.py").read_text("utf-8"))[0]
        build_data["dependencies"] += [f"grpcio>={version_of('grpcio-tools')}", f"protobuf>={protobuf}"]

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        shutil.rmtree(self.scratch)


def generate(protos: Path, out: Path) -> Path:
    flags = [f"--{kind}_out={out}" for kind in ["python", "grpc_python"]]
    flags += [f"--{kind}_out=quiet:{out}" for kind in ["mypy", "mypy_grpc"]]
    files = sorted(str(file.relative_to(protos)) for file in protos.glob("portcullis/v1/*.proto"))
    subprocess.run([sys.executable, "-m", "grpc_tools.protoc", "-I.", *flags, *files], cwd=protos, check=True)
    stubs = out / "portcullis/v1"
    for file in stubs.iterdir():
        file.write_text(MODULE_PATH.sub("portcullis_client", file.read_text("utf-8")), "utf-8")
    (stubs / "__init__.py").write_text('"""The generated messages and stubs of the API."""\n', "utf-8")
    return stubs
