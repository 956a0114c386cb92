"""The commands through which setuptools builds the core."""

from __future__ import annotations

from pathlib import Path

from setuptools import Extension
from setuptools.command.build import build
from setuptools.command.build_ext import build_ext

from core_build.install import install_core, reason_to_skip
from core_build.toolchain import CORE_LIBRARY


def extensions() -> list[Extension]:
    """Tell setuptools that the wheel is for one platform, and that an editable install
    has a module beside the package. BuildCore finds the sources itself."""
    return [] if reason_to_skip() else [Extension(CORE_LIBRARY, [])]


class Build(build):
    def get_sub_commands(self) -> list[str]:
        """Run build_ext also without extensions, as it records why there are none."""
        names: list[str] = super().get_sub_commands()
        return names if "build_ext" in names else [*names, "build_ext"]


class BuildCore(build_ext):
    def initialize_options(self) -> None:
        super().initialize_options()
        self._files: list[Path] = []

    def run(self) -> None:
        target = Path() if self.inplace else Path(self.build_lib)
        self._files = install_core(target, force=bool(self.force))

    def get_outputs(self) -> list[str]:
        return [str(self.build_lib / file) for file in self._files]

    def get_output_mapping(self) -> dict[str, str]:
        if not self.inplace:
            return {}
        return {str(self.build_lib / file): str(file) for file in self._files}
