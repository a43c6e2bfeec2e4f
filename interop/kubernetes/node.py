"""Runs a command beside a new Kubernetes cluster of one node: `SYNOD_BINARY=... node.py COMMAND...`.

The cluster lives in the namespaces of sandbox.sh, and uses Synod as its etcd. Its logs are in $TEST_NODE_DIR.
"""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import images
from commands import kubectl, request, run, wait_for

HERE = Path(__file__).resolve().parent
ADDRESS, SERVICES, PODS = "10.200.0.1", "10.96.0.0/16", "10.244.0.0/24"
CONFIG, PKI = "/etc/kubernetes", "/etc/kubernetes/pki"
ADMIN = f"{CONFIG}/super-admin.conf"
RUNTIME = "unix:///run/containerd/containerd.sock"
PROGRAMS = ["/bin/busybox", "/usr/bin/python3", "/usr/lib/cni/bridge", "buildah", "conntrack", "containerd", "coredns",
            "docker-registry", "go", "ip", "iptables", "kube-apiserver", "kubeadm", "kubectl", "kubelet", "runc", "skopeo"]
# The kubelet requires these values. They apply to the whole machine, so the node sees substitute files.
KERNEL_SETTINGS = {"vm/overcommit_memory": 1, "vm/panic_on_oom": 0, "kernel/panic": 10, "kernel/panic_on_oops": 1,
                   "kernel/keys/root_maxkeys": 1_000_000, "kernel/keys/root_maxbytes": 25_000_000}
EXIT_SKIPPED = 77


def directory() -> Path:
    return Path(os.environ["TEST_NODE_DIR"])


def write(name: str, *documents: Any) -> Path:
    path = directory() / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("".join(item if isinstance(item, str) else json.dumps(item) for item in documents))
    return path


def start(program: str | Path, arguments: str) -> None:
    """Starts a program that runs until the sandbox ends."""
    files = directory() / Path(program).name
    run("sh", "-c", '"$@" >>"$0.log" 2>&1 & echo $! >"$0.pid"', files, program, *arguments.split())


def prepare_machine() -> None:
    # The API server refuses to advertise a loopback address, and Service addresses need a route.
    for command in ["link add node0 up type bridge", f"address add {ADDRESS}/24 dev node0", f"route add {SERVICES} dev node0"]:
        run("ip", *command.split())
    for name in ["ipv4/ip_forward", "bridge/bridge-nf-call-iptables"]:
        Path("/proc/sys/net", name).write_text("1")
    for name, value in KERNEL_SETTINGS.items():
        run("mount", "--bind", write(f"sysctl/{name}", value), f"/proc/sys/{name}")
    (directory() / "kubelet").mkdir()
    run("mount", "--bind", "--mkdir", directory() / "kubelet", "/var/lib/kubelet")


def create_credentials() -> None:
    api = {"apiVersion": "kubeadm.k8s.io/v1beta4"}
    # Without a version, kubeadm asks the internet for the newest one.
    version = re.findall(r"v[0-9.]+", run("kubeadm", "version", "--output", "short"))[0]
    node = {**api, "kind": "InitConfiguration", "localAPIEndpoint": {"advertiseAddress": ADDRESS},
            "nodeRegistration": {"criSocket": RUNTIME}}
    cluster = {**api, "kind": "ClusterConfiguration", "kubernetesVersion": version, "encryptionAlgorithm": "ECDSA-P256",
               "networking": {"serviceSubnet": SERVICES}}
    shutil.rmtree(CONFIG, ignore_errors=True)
    for phase in ["certs", "kubeconfig"]:
        run("kubeadm", "init", "phase", phase, "all", "--config", write("kubeadm.yaml", node, "\n---\n", cluster))


def start_api_server() -> None:
    writes = {"level": "Metadata", "verbs": ["create", "update", "patch", "delete", "deletecollection"]}
    policy = {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "omitStages": ["ResponseStarted", "ResponseComplete"],
              "rules": [writes]}
    start("kube-apiserver", f"""
        --etcd-servers http://127.0.0.1:2379 --advertise-address {ADDRESS} --bind-address {ADDRESS}
        --service-cluster-ip-range {SERVICES} --authorization-mode Node,RBAC --client-ca-file {PKI}/ca.crt
        --tls-cert-file {PKI}/apiserver.crt --tls-private-key-file {PKI}/apiserver.key
        --kubelet-preferred-address-types InternalIP --kubelet-client-certificate {PKI}/apiserver-kubelet-client.crt
        --kubelet-client-key {PKI}/apiserver-kubelet-client.key
        --service-account-issuer https://kubernetes.default.svc.cluster.local
        --service-account-key-file {PKI}/sa.pub --service-account-signing-key-file {PKI}/sa.key
        --audit-policy-file {write("audit.json", policy)} --audit-log-path {directory()}/audit.jsonl""")
    wait_for(lambda: kubectl("get", "--raw", "/readyz", status=None) == "ok")


def kill_api_server() -> None:
    pid = int((directory() / "kube-apiserver.pid").read_text())
    os.kill(pid, signal.SIGKILL)
    wait_for(lambda: not Path(f"/proc/{pid}").exists())


def kill_container(pod: Any) -> None:
    """Kills the processes of a Pod's container without notice to Kubernetes."""
    container = pod["status"]["containerStatuses"][0]["containerID"].removeprefix("containerd://")
    run("ctr", "--namespace", "k8s.io", "tasks", "kill", "--all", "--signal", "SIGKILL", container)


def audited_writes() -> list[Any]:
    """Returns an audit event for each write request that the API server has received."""
    return [json.loads(line) for line in (directory() / "audit.jsonl").read_text().split("\n")[:-1]]


def start_control_plane() -> None:
    (etcd := directory() / "etcd").symlink_to(Path(os.environ["SYNOD_BINARY"]).resolve())
    start(etcd, f"--data-dir {directory()}/store --listen-client-urls http://127.0.0.1:2379 "
                "--advertise-client-urls http://127.0.0.1:2379")
    start_api_server()
    # The API server belongs to this group when it asks the kubelet for logs.
    kubectl("create", "clusterrolebinding", "admins", "--clusterrole", "cluster-admin", "--group", "kubeadm:cluster-admins")
    # With leader election, these programs would exit while the API server is down.
    common = "--secure-port 0 --leader-elect=false"
    start("kube-scheduler", f"{common} --kubeconfig {CONFIG}/scheduler.conf")
    start("kube-controller-manager", f"""
        {common} --kubeconfig {CONFIG}/controller-manager.conf --use-service-account-credentials --kube-api-qps 100
        --service-account-private-key-file {PKI}/sa.key --root-ca-file {PKI}/ca.crt""")


def start_runtime() -> None:
    registry = {"version": "0.1", "http": {"addr": images.REGISTRY},
                "storage": {"filesystem": {"rootdirectory": f"{directory()}/registry"}}}
    start("docker-registry", f"serve {write('registry.json', registry)}")
    bridge = {"type": "bridge", "isGateway": True, "hairpinMode": True,
              "ipam": {"type": "host-local", "subnet": PODS, "routes": [{"dst": "0.0.0.0/0"}]}}
    network = write("cni/pods.conflist", {"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]})
    config = write("containerd.toml", f"""
        version = 2
        root = "{directory()}/containerd"
        [plugins."io.containerd.grpc.v1.cri"]
        sandbox_image = "{images.PAUSE}"
        restrict_oom_score_adj = true
        cni = {{ bin_dir = "/usr/lib/cni", conf_dir = "{network.parent}" }}""")
    start("containerd", f"--config {config}")
    wait_for(lambda: request(images.REGISTRY, "/v2/")[0] == 200)
    images.push_basic_images()


def start_node() -> None:
    config = write("kubelet.json", {
        "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration", "address": ADDRESS,
        "authentication": {"x509": {"clientCAFile": f"{PKI}/ca.crt"}}, "containerRuntimeEndpoint": RUNTIME,
        "cgroupDriver": "cgroupfs", "failCgroupV1": False, "failSwapOn": False, "protectKernelDefaults": True,
        "oomScoreAdj": 0, "clusterDNS": [ADDRESS], "clusterDomain": "cluster.local", "resolvConf": "",
        # The default thresholds are percentages, which evict Pods on a large disk that is mostly full.
        "evictionHard": {"memory.available": "100Mi"}, "imageGCHighThresholdPercent": 100})
    start("kubelet", f"--config {config} --kubeconfig {CONFIG}/kubelet.conf --node-ip {ADDRESS}")
    start("kube-proxy", f"""
        --kubeconfig {ADMIN} --cluster-cidr {PODS} --oom-score-adj 0 --conntrack-max-per-core 0
        --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0""")
    context = kubectl("config", "current-context").strip()
    zone = f"cluster.local {{\n bind {ADDRESS}\n kubernetes {{\n  kubeconfig {ADMIN} {context}\n }}\n}}\n"
    start("coredns", f"-conf {write('Corefile', zone)}")
    start(sys.executable, f"{shutil.copy(HERE / 'volumes.py', directory())} {directory()}/volumes")
    wait_for(lambda: "condition met" in kubectl("wait", "--for", "condition=Ready", "node/box", status=None))
    kubectl("wait", "--for", "create", "serviceaccount/default", "--timeout", "3m")


def start_cluster() -> None:
    try:
        for step in [prepare_machine, create_credentials, start_runtime, start_control_plane, start_node]:
            step()
    except AssertionError:
        print(run("tail", *directory().glob("*.log"), status=None))
        raise


def run_in_new_cluster(command: list[str]) -> int:
    missing = [name for name in PROGRAMS if not shutil.which(name)]
    if os.geteuid() != 0 or run("unshare", "--net", "--mount", "true", status=None):
        missing.append("root with namespaces")
    if missing:
        print(f"== THE KUBERNETES SUITE IS SKIPPED. It needs {', '.join(missing)}.\n"
              "Get the programs with: interop/kubernetes/install.sh target/clients", file=sys.stderr)
        return EXIT_SKIPPED
    with tempfile.TemporaryDirectory() as root:
        os.chmod(root, 0o755)
        sandbox = ["bash", str(HERE / "sandbox.sh"), root, sys.executable, __file__, "--inside", *command]
        # The sandbox has another home directory and no network. install.sh has downloaded and verified Go's modules.
        go = {"GOMODCACHE": run("go", "env", "GOMODCACHE").strip(), "GOPROXY": "off", "GOSUMDB": "off"}
        with subprocess.Popen(sandbox, env={**os.environ, **go, "TEST_NODE_DIR": root, "KUBECONFIG": ADMIN}) as process:
            for number in (signal.SIGINT, signal.SIGTERM):
                signal.signal(number, lambda *_: process.terminate())
            return process.wait()


if __name__ == "__main__":
    if sys.argv[1] != "--inside":
        sys.exit(run_in_new_cluster(sys.argv[1:]))
    assert os.getppid() == 1, "only sandbox.sh may pass --inside"
    start_cluster()
    os.execvp(sys.argv[2], sys.argv[2:])
