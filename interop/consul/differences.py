"""What may differ between Synod and Consul 1.7.3. docs/discovery/compatibility.md lists each rule."""

from typing import Any

from harness import Response

ABSENT = "<absent>"
NEWER_FIELDS = {"Interval", "Timeout", "Datacenter"}
# The empty parts of `Proxy`, and the copy of the headers in a read-only transaction's body.
OMITTED_FIELDS = {"Expose", "MeshGateway", "ConsistencyLevel", "Index", "KnownLeader", "LastContact"}


def is_error_text(response: Response) -> bool:
    return response.status in (400, 401, 404, 405, 500) and response.body != ""


def allows_status(ours: int, theirs: int) -> bool:
    return theirs == 500 and ours in (400, 404)


def allows_field(name: str, ours: object, theirs: object) -> bool:
    if theirs is None and ours in ({}, []):
        return name not in ("Errors", "Results")
    if theirs == ABSENT:
        return name in NEWER_FIELDS
    if ours == ABSENT:
        return name in OMITTED_FIELDS
    return name in ("What", "ContentHash")


def normalize(path: str, value: Any) -> Any:
    """Removes what describes the server itself, and what is random in Consul."""
    if isinstance(value, list):
        items = [normalize(path, item) for item in value if not is_consul_service(item)]
        if path.startswith(("/v1/session", "/v1/catalog/services", "/v1/agent/health")):
            items.sort(key=identity)
        return items
    if value == "maintenance" and "/service/name/" in path and "format=text" in path:
        # If instances have both states, Consul returns either.
        return "critical"
    if not isinstance(value, dict):
        return value
    fields = {name: normalize(path, item) for name, item in value.items() if name != "consul"}
    if fields.get("Node") == "n0" and "Address" in fields:
        fields |= dict.fromkeys(fields.keys() & {"ID", "Meta", "NodeMeta", "TaggedAddresses"})
    if "CheckID" in fields:
        # In Consul, a check can keep tags that its service no longer has.
        del fields["ServiceTags"]
        if path.startswith("/v1/agent/health"):
            del fields["Type"], fields["Definition"]
    return fields


def is_consul_service(item: object) -> bool:
    return isinstance(item, dict) and item.get("Service") == "consul"


def identity(item: Any) -> str:
    return item if isinstance(item, str) else identity(item.get("ID") or item.get("CheckID") or item["Service"])
