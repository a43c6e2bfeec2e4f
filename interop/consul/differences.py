"""What may differ between Synod and Consul 1.7.3. docs/discovery/compatibility.md lists each rule."""

from typing import Any

from harness import Response

ABSENT = "<absent>"


def is_error_text(response: Response) -> bool:
    return response.status in (400, 401, 404, 405, 500) and response.body != ""


def allows_status(path: str, ours: int, theirs: int) -> bool:
    return theirs == 500 and ours in (400, 404)


def allows_field(name: str, ours: object, theirs: object) -> bool:
    return name in ("What", "ContentHash") and ABSENT not in (ours, theirs)


def normalize(path: str, value: Any) -> Any:
    """Removes what describes the server itself, and sorts the lists whose order Consul leaves to chance."""
    if isinstance(value, list):
        items = [normalize(path, item) for item in value]
        if path.startswith(("/v1/session", "/v1/catalog/services", "/v1/agent/health")):
            items.sort(key=identity)
        return items
    if not isinstance(value, dict):
        return value
    fields = {name: normalize(path, item) for name, item in value.items()}
    if fields.get("Node") == "n0" and "Address" in fields:
        fields |= dict.fromkeys(fields.keys() & {"ID"})
    return fields


def identity(item: Any) -> str:
    return item if isinstance(item, str) else identity(item.get("ID") or item.get("CheckID") or item["Service"])
