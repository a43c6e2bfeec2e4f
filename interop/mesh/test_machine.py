"""The mesh on one machine, as root."""

import checks


class OneMachine(checks.Checks):
    pass
