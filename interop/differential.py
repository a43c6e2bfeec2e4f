"""Sends the same random requests to one member of Synod and one of etcd: all answers must be the same.

    python3 interop/differential.py SYNOD ETCD [--seed N] [--count ROUNDS]

A round is one seed on new servers. When an answer differs, requests are left out for as long as one still
does, and what remains is printed for curl.
"""

import argparse
import json
import re
import time
from http.client import HTTPConnection
from urllib.parse import urlparse

from cluster import Cluster
from random_requests import TTL, Requests

# About 30 seconds, when the machine has nothing else to do.
ROUNDS = 8
REQUESTS = 400

# How long a difference is made smaller.
SHRINK_SECONDS = 120

# Why the present state refuses a transaction. Of several reasons, any may be told.
STATE = "key not found|lease not found|required revision"


class Server:
    """A new member that is asked by its JSON gateway."""

    def __init__(self, program):
        self.cluster = Cluster(program, members=1)

    def __enter__(self):
        self.cluster.__enter__()
        self.address = urlparse(self.cluster.members[0].client).netloc
        self.connection = HTTPConnection(self.address, timeout=20)
        return self

    def __exit__(self, *_):
        self.connection.close()
        self.cluster.__exit__()

    def ask(self, path, message, meanwhile=None):
        """The status and the answer, or what a watch brings. No two failures are equal."""
        try:
            if meanwhile:
                return self.watch(message, meanwhile)
            self.connection.request("POST", path, json.dumps(message))
            response = self.connection.getresponse()
            answer = plain(json.load(response))
        except (OSError, ValueError) as error:
            return error, {}
        if path == "/v3/kv/txn" and re.search(STATE, answer.get("error", "")):
            return "refused", {}
        return response.status, answer

    def watch(self, requests, meanwhile):
        """All that is told until the last watcher has seen the last write."""
        stream = HTTPConnection(self.address, timeout=20)
        stream.request("POST", "/v3/watch", "".join(map(json.dumps, requests)))
        lines = stream.getresponse()
        told, events = [], []

        def read():
            answer = plain(json.loads(lines.readline()))["result"]
            # How the past is cut into answers is a matter of time.
            events.extend(answer.get("events", []))
            if "events" not in answer:
                told.append(answer)
            return answer

        creates = sum("create_request" in request for request in requests)
        while creates:
            answer = read()
            creates -= answer.get("created", False)
        written = [self.ask(*request) for request in meanwhile]
        newest = written[-1][1]["header"]["revision"]
        while not answer.get("canceled") and not (events and events[-1]["kv"]["mod_revision"] == newest):
            answer = read()
        stream.close()
        return sorted(told, key=str), events, written


def plain(answer, name=None):
    """The answer without what no two servers have in common."""
    if isinstance(answer, dict):
        hidden = ("cluster_id", "member_id", "raft_term")
        return {name: plain(value, name) for name, value in answer.items() if name not in hidden}
    if isinstance(answer, list):
        answer = [plain(each) for each in answer]
        # Those of leases are in no order.
        return sorted(answer, key=str) if name in ("keys", "leases") else answer
    # Who reads JSON has words of its own for what is no message.
    if name in ("error", "message") and re.match("the body is not a valid |unknown value|json: ", answer):
        return "malformed"
    if name == "TTL" and TTL - 100 < int(answer) <= TTL:
        return TTL
    if name == "ID" and len(answer) > 3:
        return "chosen by the server"
    return answer


def resolved(request, newest):
    """The request with revisions that count from the newest one."""
    text = re.sub(r"NOW(.\d+)", lambda now: str(max(1, newest + int(now[1]))), json.dumps(request))
    return json.loads(text)


def difference(programs, requests):
    """The requests as they were sent, up to the first that is answered differently, and both answers."""
    sent, newest, compacted = [], 1, ""
    with Server(programs[0]) as synod, Server(programs[1]) as etcd:
        for request in requests:
            path, message, *_ = request = resolved(request, newest)
            if path == "/v3/watch" and message[-1]["create_request"].get("start_revision") == compacted:
                # etcd 3.5.1 has lost the deletions at this revision (#19179).
                continue
            sent.append(request)
            ours, theirs = synod.ask(*request), etcd.ask(*request)
            if ours != theirs:
                return sent, ours, theirs
            if path == "/v3/kv/compaction" and theirs[0] == 200:
                compacted = message["revision"]
            revisions = re.findall(r'"revision": "(\d+)"', json.dumps(theirs))
            newest = max([newest, *map(int, revisions)])
    return None


def shrink(programs, requests, found):
    """Leaves out requests, in ever smaller pieces, as long as there is a difference."""
    size, deadline = len(requests), time.monotonic() + SHRINK_SECONDS
    while size := size // 2:
        at = 0
        while at < len(requests) and time.monotonic() < deadline:
            fewer = requests[:at] + requests[at + size :]
            still = difference(programs, fewer)
            if still:
                found, requests = still, fewer
            else:
                at += size
    return found


def curl(path, message, meanwhile=()):
    """The request for a shell."""
    messages = "".join(map(json.dumps, message)) if meanwhile else json.dumps(message)
    yield f"curl -N $URL{path} -d '{messages}'" + (" &" if meanwhile else "")
    for each in meanwhile:
        yield from curl(*each)


def run(synod, etcd, seed=1, rounds=ROUNDS, seconds=40):
    """Fails with the shortest sequence that is answered differently. After these seconds no round begins."""
    start, done = time.monotonic(), 0
    while done < rounds and time.monotonic() < start + seconds:
        made = Requests(seed + done)
        requests = [made.request() for _ in range(REQUESTS)]
        # On a busy machine a server may once answer too late.
        found = difference((synod, etcd), requests) and difference((synod, etcd), requests)
        if found:
            sent, ours, theirs = shrink((synod, etcd), requests, found)
            lines = [line for request in sent for line in curl(*request)]
            answers = [("synod", ours), ("etcd ", theirs)]
            lines += [f"{name} {json.dumps(answer, default=repr)}" for name, answer in answers]
            raise AssertionError("\n".join([f"seed {seed + done} differs", *lines]))
        done += 1
    return f"{done * REQUESTS} random requests answered as by etcd"


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("synod")
    parser.add_argument("etcd")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--count", type=int, default=ROUNDS)
    options = parser.parse_args()
    print(run(options.synod, options.etcd, options.seed, options.count, float("inf")))
