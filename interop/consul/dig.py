"""DNS look-ups with `dig`, at another server than the one that took the registrations."""

import re

from harness import Harness, expect, wait_for


def run(harness: Harness) -> str:
    writer, reader, third = harness.cluster()

    def dig(query: str) -> str:
        output = harness.run("dig", "@127.0.0.1", "-p", str(reader.port + 1), *query.split())
        assert not re.search("malformed|bad packet|extra bytes|mismatch", output), output
        return output

    def records(query: str) -> list[str]:
        return sorted(dig(f"+short {query}").splitlines())

    writer.register("web", "a", Address="192.0.2.1", Port=81, Tags=["v1.2"], Weights={"Passing": 5, "Warning": 2})
    writer.register("web", "b", Address="192.0.2.2", Port=82, Tags=["Blue"])
    writer.register("six", "six", Address="2001:db8::1", Port=83)
    writer.register("named", "named", Address="db.example.com", Port=84)
    writer.register("local", "local", Port=85)
    for n in range(60):
        writer.register("many", f"many-{n}", Address=f"198.51.100.{n}", Port=80)
    wait_for(lambda: len(records("+tcp many.service.consul SRV")), 60)

    answers = {
        "web.service.consul": ["192.0.2.1", "192.0.2.2"],
        "WEB.Service.dc1.consul": ["192.0.2.1", "192.0.2.2"],
        "blue.web.service.consul": ["192.0.2.2"],
        "v1.2.web.service.consul SRV": ["1 5 81 c0000201.addr.dc1.consul."],
        "_web._blue.service.consul SRV": ["1 1 82 c0000202.addr.dc1.consul."],
        "_local._tcp.service.consul SRV": ["1 1 85 n0.node.dc1.consul."],
        "c0000201.addr.dc1.consul": ["192.0.2.1"],
        "n0.node.consul": ["127.0.0.1"],
        "six.service.consul AAAA": ["2001:db8::1"],
        "named.service.consul": ["db.example.com."],
    }
    for transport in ("+notcp", "+tcp"):
        expect({query: records(f"{transport} {query}") for query in answers}, answers)
    for query, pattern in {
        "web.service.consul AAAA": "NOERROR.*ANSWER: 0.*SOA",
        "missing.service.consul": "NXDOMAIN.*SOA",
        "blue.web.service.consul SRV": "ADDITIONAL SECTION.*192.0.2.2",
        "example.com": "(REFUSED|SERVFAIL).*ANSWER: 0",
        "+noedns many.service.consul": "Truncated, retrying in TCP.*ANSWER: 60",
        "+ignore +bufsize=1232 many.service.consul": "flags: qr aa rd;.*ANSWER: 60.*EDNS",
        "+ignore +bufsize=1232 many.service.consul SRV": "flags: qr aa tc.*EDNS",
    }.items():
        output = dig(query)
        assert re.search(pattern, output, re.DOTALL), f"expected {pattern}: {output}"

    writer.mark("a", "warn")
    writer.mark("b", "fail")
    wait_for(lambda: records("web.service.consul SRV"), ["1 2 81 c0000201.addr.dc1.consul."])
    for server in (writer, third):
        server.process.kill()
        server.process.wait()
    expect(records("web.service.consul"), ["192.0.2.1"])
    if not harness.against_consul:
        expect(records("web.service.synod"), ["192.0.2.1"])
    return "A, AAAA, SRV and tags over UDP and TCP; EDNS, truncation, failing instances, no quorum"
