"""What the runbook asks of systemd, for the unit `synod-server`. It reads the real unit, and restarts nothing."""

import os
import re
import select
import shlex
import shutil
import signal
import socket
import subprocess
import sys
from pathlib import Path

UNIT = Path("/etc/systemd/system/synod-server.service").read_text()
PID = Path("/run/synod-server.pid")


def settings(key: str) -> list[str]:
    """The values of a key of the unit."""
    return re.findall(rf"^{key}=[-+]*(.*)", UNIT, re.MULTILINE)


def variables() -> dict[str, str]:
    """Those of the unit's environment files."""
    texts = [Path(name).read_text() for name in settings("EnvironmentFile") if Path(name).exists()]
    pairs = re.findall(r'^(\w+)=(?:"([^"]*)"|(.*))', "\n".join(texts), re.MULTILINE)
    return {name: quoted or plain for name, quoted, plain in pairs}


def start(waits: bool) -> int:
    """Starts the member, and waits until it says that it is ready, or ends."""
    if running() is not None:
        return 0
    Path("/var/lib/synod").mkdir(mode=0o700, exist_ok=True)
    shutil.chown("/var/lib/synod", "synod", "synod")
    own = variables()
    words = re.sub(r"\$(\w+)", lambda name: own.get(name[1], ""), settings("ExecStart")[0]).split()
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as told, Path("/var/journal").open("ab") as journal:
        told.bind(f"\0notify-{os.getpid()}")
        environment = {**os.environ, **own, "NOTIFY_SOCKET": f"@notify-{os.getpid()}"}
        member = subprocess.Popen(
            words, stdin=subprocess.DEVNULL, stdout=journal, stderr=journal, env=environment, user="synod", group="synod"
        )
        PID.write_text(str(member.pid))
        ended = os.pidfd_open(member.pid)
        while waits:
            if ended in select.select([told.fileno(), ended], [], [])[0]:
                print("Job for synod-server.service failed because the control process exited with error code.")
                cleanup = shlex.split(settings("ExecStopPost")[0].replace("$$", "$"))
                subprocess.call(cleanup, env={**os.environ, "SERVICE_RESULT": "exit-code"})
                return 1
            if b"READY=1" in told.recv(65536):
                return max((subprocess.call(line.split()) for line in settings("ExecStartPost")), default=0)
    return 0


def running() -> int | None:
    """A descriptor of the member's process, if that runs."""
    try:
        member = os.pidfd_open(int(PID.read_text()))
    except OSError:
        return None
    return None if select.select([member], [], [], 0)[0] else member


def send(number: signal.Signals) -> int:
    """Signals the member, and waits for its end unless it is to reload."""
    if (member := running()) is not None:
        signal.pidfd_send_signal(member, number)
        select.select([member], [], [], 0 if number == signal.SIGHUP else None)
    return 0


def main(verb: str, *more: str) -> int:
    """`enable` is given with `--now`."""
    if verb in ("stop", "restart"):
        send(signal.SIGTERM)
    if verb in ("enable", "start", "restart"):
        return start(waits="--no-block" not in more)
    return send({"kill": signal.SIGKILL, "reload": signal.SIGHUP, "stop": signal.SIGTERM}[verb])


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
