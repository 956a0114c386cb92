"""The build backend of setuptools, which asks for mypy only if it will compile."""

from __future__ import annotations

from setuptools.build_meta import *  # noqa: F403

from core_build.install import requirements


def get_requires_for_build_wheel(config_settings: object = None) -> list[str]:  # noqa: ARG001
    return requirements()


get_requires_for_build_editable = get_requires_for_build_wheel
