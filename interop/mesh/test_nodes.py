"""The mesh on three nodes."""

from typing import ClassVar

import checks


class ThreeNodes(checks.Checks):
    nodes: ClassVar[list[str]] = ["s1", "w1", "w2"]
