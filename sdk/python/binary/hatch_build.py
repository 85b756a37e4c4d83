"""Tags the wheel for its platform."""

import os
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class PlatformTag(BuildHookInterface[Any]):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        build_data["tag"] = "py3-none-" + os.environ["MILLPOND_WHEEL_PLATFORM"]
        build_data["pure_python"] = False
