#!/usr/bin/env python3
"""Compares Synod's reading of compose projects with `docker compose config`.

For each project below DIR, it compares the merged services of all profiles, key by key. It then
checks that the manifest of `synod init --containers` is valid, and that it has the images, ports,
mounts and dependencies of the active services. Nothing is pulled, run or written.
Requires Python 3.11.
"""

import argparse
import collections
import json
import os
import re
import shlex
import subprocess
import sys
import tomllib
from pathlib import Path

FILE_NAMES = {"compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"}
DURATIONS = {"interval", "timeout", "start_period", "start_interval", "stop_grace_period", "delay", "window"}
SIZES = {"memory", "mem_limit", "mem_reservation", "memswap_limit", "shm_size", "size"}
SECONDS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600}
# Synod gives these no effect, or has merged them into `environment`.
SKIPPED = {"consistency", "develop", "env_file", "selinux"}
# Only one of the programs prints these values.
DEFAULTS = [("dockerfile", "Dockerfile"), ("mode", "ingress"), ("required", "true"),
            ("create_host_path", "true"), ("count", "all"), ("count", "-1"), ("networks", {"default": None})]


def run(command, directory):
    environment = {"PATH": os.environ["PATH"], "HOME": os.environ["HOME"], "PWD": str(directory)}
    return subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False, timeout=120)


def normalize(value, key, directory):
    """Removes differences of spelling. Variables and commands are compared exactly."""
    if value is None or key in ("command", "entrypoint"):
        return value
    if key in ("args", "environment") and isinstance(value, dict):
        return {name: text for name, text in value.items() if text is not None} or None
    if isinstance(value, dict):
        return normalize_map(value, key, directory)
    if isinstance(value, list):
        items = [normalize(item, key + "[]", directory) for item in value]
        return (sorted(items) if key == "extra_hosts" else items) or None
    text = value if isinstance(value, str) else json.dumps(value)
    if key == "test":
        return ["CMD-SHELL", text]
    if key in ("context", "file"):
        return os.path.normpath(directory / text)
    if key in DURATIONS:
        return sum(float(number) * SECONDS[unit] for number, unit in re.findall(r"([\d.]+)(ms|s|m|h)", text))
    if key in SIZES and (size := re.fullmatch(r"([\d.]+) ?([kmg]?)i?b?", text.lower())):
        return int(float(size[1]) * 1024 ** " kmg".index(size[2] or " ")) or None
    if key == "cpus":
        return round(float(text), 3) or None
    return None if text in ("", "false") else text


def normalize_map(value, key, directory):
    value = dict(value)
    if value.get("type") == "bind":
        value["source"] = os.path.normpath(directory / value["source"])
    if parent := {"volumes[]": "/", "configs[]": "/", "secrets[]": "/run/secrets"}.get(key):
        value["target"] = os.path.normpath(Path(parent, value.get("target") or value["source"]))
    for link in value.get("links") or []:
        value["depends_on"] = {link.split(":")[0]: {"condition": "service_started", "restart": True},
                               **(value.get("depends_on") or {})}
    entries = [(name, normalize(child, name, directory)) for name, child in value.items()
               if name not in SKIPPED and not name.startswith("x-")]
    return {name: child for name, child in entries
            if (child is not None or key == "networks") and (name, child) not in DEFAULTS} or None


def differences(theirs, ours, path):
    if isinstance(theirs, dict) and isinstance(ours, dict):
        for key in sorted(theirs.keys() | ours.keys()):
            yield from differences(theirs.get(key, "(absent)"), ours.get(key, "(absent)"), f"{path}.{key}")
    elif theirs != ours:
        yield f"{path}: Compose has {theirs!r}, Synod has {ours!r}"


def model_differences(theirs, ours, directory):
    yield from differences(theirs["name"], ours["name"], "name")
    services = [normalize(model["services"], "services", directory) for model in (theirs, ours)]
    yield from differences(*services, "services")
    for section in ("configs", "networks", "secrets", "volumes"):
        for name, definition in theirs.get(section, {}).items():
            pair = [definition, (ours.get(section) or {}).get(name) or {}]
            pair = [normalize({**side, "name": None}, "", directory) for side in pair]
            yield from differences(*pair, f"{section}.{name}")


def manifest_differences(services, manifest, report):
    labels = dict(re.findall(r"note: (\S+): Synod's commands call it (\S+)", report))
    active = {name: service for name, service in services.items()
              if service.get("deploy", {}).get("replicas", service.get("scale")) != 0}
    yield from differences({labels.get(name, name) for name in active}, set(manifest["service"]), "manifest")
    for name, service in active.items():
        table = manifest["service"].get(labels.get(name, name), {})
        has_ports = "network" not in table and "kind" not in table
        theirs = {
            "image": service.get("image"),
            "words": len(service.get("command") or []),
            "ports": {(port["target"], port["published"].split("-")[0]) for port in service.get("ports", [])
                      if has_ports and port["protocol"] == "tcp" and port.get("published", "0") != "0"},
            "mounts": sum(len(service.get(key, [])) for key in ("volumes", "tmpfs", "secrets", "configs")),
            "needs": {labels.get(other, other) for other in service.get("depends_on", {}) if other in active},
        }
        ours = {
            "image": table.get("image") or table.get("build", {}).get("tag"),
            "words": len(table.get("run", [])),
            "ports": {(port["port"], str(address).split(":")[-1])
                      for port in table.get("ports", {}).values() for address in port.get("publish", [])},
            "mounts": len(table.get("volumes", [])),
            "needs": {need.split(":")[0] for need in table.get("needs", [])},
        }
        yield from differences(theirs, ours, f"manifest.{name}")


def compare(args, directory):
    """Returns the verdict on one project, and its details."""
    def config(*flags):
        result = run([*shlex.split(args.compose), *flags, "config", "--format", "json"], directory)
        return None if result.returncode else json.loads(result.stdout.replace("$$", "$"))

    init = run([args.synod, "init", "--containers", "--print"], directory)
    active = config()
    if not active or not active["services"]:
        return ("rejected by both", []) if init.returncode else ("DIFFERENT", ["only Compose rejects it"])
    # `config` accepts two services with the same host port, although only one of them can start.
    problems = re.findall(r"^\S*\s*app\.toml:\d+.*", init.stderr, re.MULTILINE)
    has_only_port_conflicts = problems and all("uses that port" in line for line in problems)
    if init.returncode not in (0, 1) and not has_only_port_conflicts:
        return "DIFFERENT", [line for line in init.stderr.splitlines() if not line.startswith("note: ")]
    file = min(name for name in FILE_NAMES if (directory / name).exists())
    ours = json.loads(run([args.synod, "check", "--compose-model", file], directory).stdout)
    found = [*model_differences(config("--profile", "*") or active, ours, directory),
             *manifest_differences(active["services"], tomllib.loads(init.stdout), init.stderr)]
    if found:
        return "DIFFERENT", found
    if has_only_port_conflicts:
        return "equal, host ports conflict", problems[:1]
    if init.returncode:
        return "equal, refused", re.findall(r"cannot run: (.*)", init.stderr)
    return "equal, with notes" if "note: " in init.stderr else "equal", []


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("dir", metavar="DIR", type=Path)
    parser.add_argument("--synod", default="synod", help="a name in PATH, or an absolute path")
    parser.add_argument("--compose", default="docker compose")
    args = parser.parse_args()
    counts = collections.Counter()
    for directory, children, files in os.walk(args.dir):
        children.sort()
        if FILE_NAMES.isdisjoint(files):
            continue
        # Compose files further down are parts of this project.
        children.clear()
        verdict, details = compare(args, Path(directory).resolve())
        counts[verdict] += 1
        print(f"{verdict}: {os.path.relpath(directory, args.dir)}", *details, sep="\n    ", flush=True)
    print(f"{counts.total()} projects:", "; ".join(f"{count} {verdict}" for verdict, count in sorted(counts.items())))
    return 1 if counts["DIFFERENT"] or not counts else 0


if __name__ == "__main__":
    sys.exit(main())
