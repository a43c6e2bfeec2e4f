"""Compares the service's ledger with the orders that Synod acknowledged."""

from collections import defaultdict
from dataclasses import dataclass


class ViolationError(Exception):
    """Synod lost work, did it twice, or did not finish it."""


@dataclass
class Order:
    id: str
    # Only a `plain` order ships. `declined`, `relayed` and `held` ones must be undone.
    kind: str
    acknowledged: bool = False
    # The position of the event that placed the order, if an event did.
    position: int | None = None


def violations(orders: list[Order], ledger: str, removed_to: int) -> list[str]:
    """Lists what is out of balance. Retention has reported a gap up to position `removed_to`."""
    # The service is idempotent: an effect counts once per saga, and an undo wins over its step.
    sagas: dict[tuple[str, str], set[str]] = defaultdict(set)
    for line in ledger.split("\n")[:-1]:
        order_id, effect, saga = line.split()
        sagas[order_id, effect].add(saga)
    found = []
    for order in orders:
        paid = len(sagas[order.id, "charge"] - sagas[order.id, "refund"])
        reserved = len(sagas[order.id, "reserve"] - sagas[order.id, "release"])
        shipped = len(sagas[order.id, "ship"])
        allowed = {0} if order.kind != "plain" else {1} if order.acknowledged else {0, 1}
        if not paid == reserved == shipped or shipped not in allowed:
            found.append(f"{order.kind} order {order.id}: {paid=}, {reserved=}, {shipped=}")
        if (order.position or 0) > removed_to and not sagas[order.id, "mail"]:
            found.append(f"the event at position {order.position} was not delivered")
    return found
