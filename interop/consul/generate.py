"""Generates random requests. Few names are used, so that requests often affect each other."""

import base64
from dataclasses import dataclass
from random import Random
from typing import Any
from urllib.parse import quote, urlencode

KEYS = ["a", "a/", "a/b", "a/b/c", "ab", "ü x"]
PREFIXES = ["", "a", "a/", "a/b", "z"]
VALUES = [b"", b"1", b"two", b"\x00\xff"]
SERVICES = ["web", "db"]
INSTANCES = ["web-1", "web-2", "db"]
NODES = ["x1", "x2"]
TAGS = ["v1", "v2", "blue"]
STATUSES = ["passing", "passing", "warning", "critical"]
CHECK_FILTERS = ['Status != "passing"', '"web" in CheckID', 'ServiceName matches "^w"']
SERVICE_FILTERS = ["Port == 80", "Tags is empty", '"team" in Meta', 'not (Service == "db" or Weights.Passing == 3)']
CATALOG_FILTERS = ['ServiceMeta.team == "a"', 'ServiceTags contains "v2" and ServicePort != 80']
HEALTH_FILTERS = ['Checks.Status == "warning"', '"v1" not in Service.Tags', 'Node.Node == "x1"']


@dataclass
class Request:
    method: str
    path: str
    body: object = b""


@dataclass
class Known:
    """The values that one server has chosen."""

    sessions: list[str]
    indexes: dict[str, int]


class Generator(Random):
    """With the same seed, generates the same request for each server, apart from the `known` values."""

    known: Known

    def some(self, chance: float = 0.4, /, **choices: list[Any]) -> dict[str, Any]:
        return {name: self.choice(values) for name, values in choices.items() if self.random() < chance}

    def request(self, method: str, path: str, body: object = b"", **query: object) -> Request:
        return Request(method, f"/v1/{quote(path)}?{urlencode(query, doseq=True)}".rstrip("?"), body)

    def get(self, path: str, **choices: list[Any]) -> Request:
        return self.request("GET", path, **self.some(0.3, **choices))

    def session(self) -> str:
        return self.choice(self.known.sessions[-3:])

    def index(self, key: str) -> int:
        current = self.known.indexes.get(key, 0)
        return self.choice([0, current, current, 2**40])

    def kv(self) -> Request:
        key, prefix, value = self.choice(KEYS), self.choice(PREFIXES), self.choice(VALUES)
        path, flags = f"kv/{key}", self.some(flags=[0, 7, 2**64 - 1])
        options = self.some(Name=["job"], Behavior=["release", "delete"], TTL=["1h", "600s"])
        return self.choice([
            self.request("PUT", path, value, **flags),
            self.request("PUT", path, value, cas=self.index(key), **flags),
            *[self.request("PUT", path, value, acquire=self.session(), **flags)] * 3,
            self.request("PUT", path, value, release=self.session(), **flags),
            self.request("DELETE", path, **self.some(0.6, cas=[self.index(key)])),
            self.request(self.choice(["GET", "GET", "DELETE"]), f"kv/{prefix}", recurse=""),
            self.get(path, raw=[""], consistent=[""], dc=["dc1"], pretty=[""]),
            self.request("GET", f"kv/{prefix}", keys="", **self.some(0.7, separator=["/", "b"])),
            *[self.request("PUT", "txn", self.transaction())] * 4,
            self.request("PUT", "session/create", {"LockDelay": "0s", **options}),
            self.request("PUT", f"session/{self.choice(['destroy', 'renew'])}/{self.session()}"),
            self.get("session/" + self.choice(["node/n0", "node/x1", f"info/{self.session()}"])),
        ])

    def transaction(self) -> object:
        """Never writes a key after deleting it, because Synod then keeps its `CreateIndex`."""
        operations: list[object] = []
        deleted: tuple[str, ...] = ()
        for _ in range(self.randint(1, 3)):
            operation = self.operation()
            if operation["Verb"].startswith("delete"):
                deleted += (operation["Key"],)
            if not ("Value" in operation and operation["Key"].startswith(deleted)):
                operations.append({"KV": operation})
        return operations

    def operation(self) -> dict[str, Any]:
        key = self.choice(KEYS)
        # The value is always new: for a write that changes nothing, Consul returns an index that it does not store.
        value = {"Value": base64.b64encode(self.randbytes(6)).decode(), **self.some(Flags=[7])}
        index, session = {"Index": self.index(key)}, {"Session": self.session()}
        verbs: dict[str, dict[str, Any]] = {
            "set": value,
            "cas": value | index,
            "lock": value | session,
            "unlock": value | session,
            "get": {},
            "get-tree": {},
            "check-index": index,
            "check-session": session,
            "check-not-exists": {},
            "delete": {},
            "delete-tree": {},
            "delete-cas": index,
        }
        verb = self.choice([*verbs, "set", "set", "get-tree"])
        return {"Verb": verb, "Key": key, **verbs[verb]}

    def service(self, instance: str, name_field: str) -> dict[str, Any]:
        return {"ID": instance, name_field: instance.split("-")[0]} | self.some(
            0.5,
            Tags=[self.sample(TAGS, self.randint(0, 2))],
            Address=["192.0.2.7", "2001:db8::1", "db.example.com"],
            Port=[80, 81],
            Meta=[{"team": "a"}, {"team": "b"}],
            Weights=[{"Passing": 3, "Warning": 2}],
        )

    def catalog(self) -> Request:
        node, instance = self.choice(NODES), self.choice(INSTANCES)
        check = self.choice([{"CheckID": "disk"}, {"CheckID": f"{instance}-up", "ServiceID": instance}])
        check |= {"Name": "check", **self.some(0.7, Status=STATUSES, Output=["ok"], Notes=["note"])}
        body = {"Node": node, "Address": self.choice(["192.0.2.1", "192.0.2.2"])}
        body |= self.some(NodeMeta=[{"rack": "7"}], TaggedAddresses=[{"wan": "192.0.2.9"}], SkipNodeUpdate=[True])
        body |= self.some(0.7, Service=[self.service(instance, "Service")], Check=[check])
        target = self.choice([{}, {"ServiceID": instance}, {"CheckID": check["CheckID"]}])
        return self.choice([
            *[self.request("PUT", "catalog/register", body)] * 3,
            self.request("PUT", "catalog/deregister", {"Node": node, **target}),
            *[self.discover(node)] * 8,
        ])

    def discover(self, node: str) -> Request:
        service, tags = self.choice(SERVICES), [*TAGS, "BLUE", TAGS[:2]]
        meta = {"node-meta": ["rack:7"]}
        return self.choice([
            self.get("catalog/nodes", filter=['Meta.rack == "7"', "Node =="], **meta),
            self.get("catalog/services", **meta),
            self.get(f"catalog/service/{service}", tag=tags, filter=CATALOG_FILTERS, **meta),
            self.get(f"catalog/node/{node}", filter=SERVICE_FILTERS),
            self.get(f"catalog/node-services/{node}", filter=SERVICE_FILTERS),
            self.get(f"health/node/{node}", filter=CHECK_FILTERS),
            self.get(f"health/checks/{service}", filter=CHECK_FILTERS, **meta),
            self.get(f"health/state/{self.choice(['any', *STATUSES])}", filter=CHECK_FILTERS, **meta),
            *[self.get(f"health/service/{service}", tag=tags, passing=["", "false"], filter=HEALTH_FILTERS, **meta)] * 2,
        ])

    def agent(self) -> Request:
        instance = self.choice(INSTANCES)
        ttl = {"TTL": "1h", **self.some(Status=STATUSES, Notes=["note"])}
        checks: list[dict[str, Any]] = [{}, {"Check": ttl}, {"Check": ttl}, {"Checks": [ttl, ttl]}]
        service = self.service(instance, "Name") | self.choice(checks)
        replace = self.some(**{"replace-existing-checks": ["true"]})
        check = self.choice([{"Name": "disk"}, {"Name": "up", "ID": f"{instance}-up", "ServiceID": instance}])
        check_id = self.choice(["disk", f"{instance}-up", f"service:{instance}", f"service:{instance}:1"])
        maintenance = {"enable": self.choice(["true", "false", "false"]), **self.some(reason=["upgrade"])}
        verb = self.choice(["pass", "warn", "fail"])
        return self.choice([
            *[self.request("PUT", "agent/service/register", service, **replace)] * 3,
            self.request("PUT", self.choice([f"agent/service/deregister/{instance}", f"agent/check/deregister/{check_id}"])),
            self.request("PUT", self.choice([f"agent/service/maintenance/{instance}", "agent/maintenance"]), **maintenance),
            self.request("PUT", "agent/check/register", check | ttl),
            self.request("PUT", f"agent/check/{verb}/{check_id}", **self.some(note=["slow"])),
            self.request("PUT", f"agent/check/update/{check_id}", {"Status": self.choice(STATUSES), "Output": "ok"}),
            self.get("agent/services", filter=SERVICE_FILTERS),
            self.get("agent/checks", filter=['Status != "passing"']),
            self.get(f"agent/service/{instance}"),
            self.get(f"agent/health/service/id/{instance}", format=["text"]),
            self.get(f"agent/health/service/name/{self.choice(SERVICES)}", format=["text"]),
            *[self.discover("n0")] * 4,
        ])


INVALID = [
    Request("GET", "/v1/kv/"),
    Request("GET", "/v1/kv/a?index=x"),
    Request("GET", "/v1/kv/a?index=1&wait=5"),
    Request("GET", "/v1/kv/a?stale&consistent"),
    Request("GET", "/v1/kv/a?dc=other"),
    Request("POST", "/v1/kv/a"),
    Request("PUT", "/v1/kv/"),
    Request("DELETE", "/v1/kv/"),
    Request("PUT", "/v1/kv/a?cas=x"),
    Request("PUT", "/v1/kv/a?flags=-1"),
    Request("PUT", "/v1/kv/a?cas=1&acquire=x"),
    Request("PUT", "/v1/txn", b"{"),
    Request("PUT", "/v1/session/create", {"TTL": "1s"}),
    Request("PUT", "/v1/session/create", {"Behavior": "keep"}),
    Request("PUT", "/v1/session/create", {"Node": "unknown"}),
    Request("PUT", "/v1/session/create", {"Checks": ["unknown"]}),
    Request("PUT", "/v1/catalog/register", {"Node": "x1"}),
    Request("GET", "/v1/catalog/service/"),
    Request("GET", "/v1/catalog/nodes?filter=Unknown==1"),
    Request("GET", "/v1/health/service/web?passing=x"),
    Request("GET", "/v1/agent/service/register"),
    Request("PUT", "/v1/agent/service/register", {}),
    Request("PUT", "/v1/agent/service/register", {"Name": "a", "Unknown": 1}),
    Request("PUT", "/v1/agent/service/register", {"Name": "a", "Weights": {"Passing": 0}}),
    Request("PUT", "/v1/agent/service/register", {"Name": "a", "Meta": {"a b": ""}}),
    Request("PUT", "/v1/agent/check/register", {"Name": "a", "TTL": "1h", "Status": "fine"}),
    Request("PUT", "/v1/agent/check/register", {"Name": "a", "TCP": "127.0.0.1:1"}),
    Request("PUT", "/v1/agent/maintenance"),
    Request("GET", "/v1/acl/tokens"),
]
