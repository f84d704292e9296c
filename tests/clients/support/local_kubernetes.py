"""A Kubernetes cluster without containers: the real API server and controllers on loopback, and a stand-in for the scheduler,
the kubelet, DNS and kube-proxy that runs each pod's commands as local processes (containers.py)."""

import base64
import contextlib
import json
import os
import pathlib
import re
import secrets
import ssl
import subprocess
import threading
import time
import urllib.request
from typing import IO, Any

from support.containers import Engine, Mount, publish, run
from support.harness import wait_for

Object = dict[str, Any]
CORE = "/api/v1/namespaces/default"
SERVER = "https://127.0.0.1:6443"
POLL_SECONDS = 0.3
ZONE = "topology.kubernetes.io/zone"


class Kubernetes:
    """The control plane, and one node that runs the pods of the namespace `default`."""

    def __init__(self, scratch: pathlib.Path, engine: Engine) -> None:
        self.scratch, self.engine, self.token = scratch, engine, secrets.token_hex()
        self.kubeconfig = scratch / "kubeconfig"
        self.pods: dict[str, Pod] = {}
        self.node_ports: dict[int, tuple[str, int]] = {}
        self.processes: list[subprocess.Popen[bytes]] = []
        self.closed = threading.Event()
        keys = scratch / "control-plane"
        run(engine.binary, "cert", "dev", "--out", keys, "--nodes", 1)
        run("openssl", "genrsa", "-out", keys / "accounts.key", 2048)
        (keys / "tokens").write_text(f"{self.token},admin,admin,system:masters\n")
        self.tls = ssl.create_default_context(cafile=keys / "ca.pem")
        self.kubeconfig.touch(0o600)
        self.kubeconfig.write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": SERVER, "certificate-authority": str(keys / "ca.pem")}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": "default"}}],
        }))
        self.spawn(f"etcd --data-dir={scratch}/etcd --unsafe-no-fsync --listen-client-urls=http://127.0.0.1:2379 "
                   "--advertise-client-urls=http://127.0.0.1:2379 --listen-peer-urls=http://127.0.0.1:2380")
        self.spawn("kube-apiserver --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --endpoint-reconciler-type=none "
                   "--etcd-servers=http://127.0.0.1:2379 --service-cluster-ip-range=10.96.0.0/24 --authorization-mode=RBAC "
                   f"--token-auth-file={keys}/tokens --tls-cert-file={keys}/node-1.pem --tls-private-key-file={keys}/node-1.key "
                   f"--service-account-key-file={keys}/accounts.key --service-account-signing-key-file={keys}/accounts.key "
                   f"--service-account-issuer={SERVER}")
        wait_for("the API server starts", lambda: self.exists(CORE), 120)
        self.spawn(f"kube-controller-manager --kubeconfig={self.kubeconfig} --secure-port=0 --leader-elect=false "
                   "--controllers=statefulset,job,garbagecollector,serviceaccount,disruption,pvc-protection")
        wait_for("the controllers start", lambda: self.exists(f"{CORE}/serviceaccounts/default"), 120)
        self.request("PATCH", CORE, {"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "restricted"}}})
        threading.Thread(target=self.synchronise, daemon=True).start()

    def spawn(self, line: str) -> None:
        with open(self.scratch / f"{line.split()[0]}.log", "wb") as log:
            self.processes.append(subprocess.Popen(line.split(), stdout=log, stderr=log))

    def close(self) -> None:
        self.closed.set()
        for process in self.processes:
            process.kill()

    def request(self, method: str, path: str, body: Object | None = None) -> Object:
        content = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content}
        request = urllib.request.Request(SERVER + path, body and json.dumps(body).encode(), headers, method=method)
        with urllib.request.urlopen(request, context=self.tls, timeout=60) as response:
            return json.load(response)

    def get(self, path: str) -> Object:
        return self.request("GET", path)

    def exists(self, path: str) -> bool:
        try:
            return bool(self.get(path))
        except OSError:
            return False

    def synchronise(self) -> None:
        """Starts and stops pods, and publishes the Services' names and node ports."""
        while not self.closed.wait(POLL_SECONDS):
            with contextlib.suppress(OSError):
                listed = {pod["metadata"]["uid"]: pod for pod in self.get(f"{CORE}/pods")["items"]}
                for uid in listed.keys() - self.pods.keys():
                    self.pods[uid] = Pod(self, listed[uid])
                    threading.Thread(target=self.pods[uid].run, daemon=True).start()
                for uid, pod in self.pods.items():
                    if uid not in listed or "deletionTimestamp" in listed[uid]["metadata"]:
                        pod.deleted.set()
                self.publish_services([self.pods[uid] for uid in listed])

    def publish_services(self, pods: list[Pod]) -> None:
        names = []
        for service in self.get(f"{CORE}/services")["items"]:
            spec, name = service["spec"], f"{service['metadata']['name']}.default.svc.cluster.local"
            for pod in pods:
                is_selected = "selector" in spec and spec["selector"].items() <= pod.labels.items()
                if not is_selected or not (pod.is_ready or spec.get("publishNotReadyAddresses")):
                    continue
                names.append((pod.address, name))
                if spec["clusterIP"] == "None" and pod.spec.get("subdomain") == service["metadata"]["name"]:
                    names.append((pod.address, f"{pod.spec['hostname']}.{name}"))
                for port in (port for port in spec["ports"] if "nodePort" in port):
                    if port["nodePort"] not in self.node_ports:
                        publish(port["nodePort"], lambda number=port["nodePort"]: self.node_ports[number])
                    self.node_ports[port["nodePort"]] = (pod.address, pod.port(port["targetPort"]))
        self.engine.set_hosts(names)

    def pod(self, name: str) -> Pod:
        """Returns the latest pod with this name."""
        return [pod for pod in [*self.pods.values()] if pod.name == name][-1]


class Pod:
    """A pod with one container, after any init containers. Like a real pod, it gets a new address when it is created again."""

    def __init__(self, cluster: Kubernetes, pod: Object) -> None:
        self.cluster, self.spec, self.name, self.uid = cluster, pod["spec"], pod["metadata"]["name"], pod["metadata"]["uid"]
        self.address = cluster.engine.new_address()
        # Kubernetes copies the node's zone to the pod when it binds the pod.
        self.labels = {**pod["metadata"]["labels"], ZONE: f"zone-{self.name[-1]}"}
        self.path = f"{CORE}/pods/{self.name}"
        self.log = cluster.scratch / f"pod-{self.name}.log"
        self.volumes: dict[str, pathlib.Path] = {}
        self.deleted = threading.Event()
        self.is_ready = False
        self.restarts = 0

    def run(self) -> None:
        self.cluster.request("POST", f"{self.path}/binding", {"metadata": {"name": self.name}, "target": {"name": "local"}})
        self.create_volumes()
        self.report("Running")
        (main,) = self.spec["containers"]
        succeeded = all(self.supervise(container) == 0 for container in [*self.spec.get("initContainers", []), main])
        while self.spec["restartPolicy"] == "Always" and not self.deleted.wait(POLL_SECONDS):
            self.restarts += 1
            self.supervise(main)
        with contextlib.suppress(OSError):
            self.report("Succeeded" if succeeded else "Failed")
            self.deleted.wait()
            self.cluster.request("DELETE", self.path, {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})

    def create_volumes(self) -> None:
        for volume in self.spec.get("volumes", []):
            if claim := volume.get("persistentVolumeClaim"):
                uid = self.cluster.get(f"{CORE}/persistentvolumeclaims/{claim['claimName']}")["metadata"]["uid"]
                directory = self.cluster.scratch / "claims" / uid
                directory.mkdir(parents=True, exist_ok=True)
                os.chown(directory, 0, self.spec["securityContext"]["fsGroup"])
                directory.chmod(0o2775)
            else:
                directory = self.cluster.scratch / "volumes" / self.uid / volume["name"]
                self.project(directory, volume)
            self.volumes[volume["name"]] = directory

    def project(self, directory: pathlib.Path, volume: Object) -> None:
        """Writes a Secret, ConfigMap or downward API volume with the kubelet's layout and modes."""
        if source := volume.get("secret"):
            data = self.cluster.get(f"{CORE}/secrets/{source['secretName']}")["data"]
            items = source.get("items", [{"key": key, "path": key} for key in data])
            files = {item["path"]: base64.b64decode(data[item["key"]]) for item in items}
        elif source := volume.get("configMap"):
            data = self.cluster.get(f"{CORE}/configmaps/{source['name']}")["data"]
            files = {name: text.encode() for name, text in data.items()}
        else:
            source = volume["downwardAPI"]
            files = {item["path"]: self.field(item["fieldRef"]).encode() for item in source["items"]}
        version = directory / "..2026_01_01_00_00_00.1"
        version.mkdir(parents=True)
        (directory / "..data").symlink_to(version.name)
        for name, content in files.items():
            (version / name).write_bytes(content)
            (version / name).chmod(source["defaultMode"] | 0o440)
            os.chown(version / name, 0, self.spec["securityContext"]["fsGroup"])
            (directory / name).symlink_to(f"..data/{name}")

    def field(self, reference: Object) -> str:
        labels = {f"metadata.labels['{name}']": value for name, value in self.labels.items()}
        return {"status.podIP": self.address, "status.hostIP": "127.0.0.1", **labels}[reference["fieldPath"]]

    def port(self, name: str) -> int:
        return next(port["containerPort"] for port in self.spec["containers"][0]["ports"] if port["name"] == name)

    def start(self, container: Object, command: list[str], log: IO[bytes] | int) -> subprocess.Popen[bytes]:
        assert not self.spec["enableServiceLinks"], "the stand-in does not set the variables of Service links"
        variables: dict[str, str] = {}
        for variable in container["env"]:
            value = self.field(variable["valueFrom"]["fieldRef"]) if "valueFrom" in variable else variable["value"]
            variables[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda found: variables.get(found[1], found[0]), value)
        mounts: list[Mount] = [(self.volumes[it["name"]], it["mountPath"], it.get("readOnly", False)) for it in container.get("volumeMounts", [])]
        user = "{runAsUser}:{runAsGroup}".format(**self.spec["securityContext"])
        return self.cluster.engine.start(command, self.spec.get("hostname", self.name), variables, mounts, log, user)

    def supervise(self, container: Object) -> int:
        """Runs a container with its probes until it exits or the pod is deleted, and returns its exit code."""
        with self.log.open("ab") as log:
            process = self.start(container, container["command"], log)
        has_started, failures, due = False, {}, {}
        while process.poll() is None and not self.deleted.wait(POLL_SECONDS):
            for kind in ["livenessProbe", "readinessProbe"] if has_started else ["startupProbe"]:
                probe = container.get(kind)
                if not probe or time.monotonic() < due.get(kind, 0):
                    continue
                due[kind] = time.monotonic() + probe["periodSeconds"]
                failures[kind] = 0 if self.passes(probe) else failures.get(kind, 0) + 1
                has_failed = failures[kind] >= probe["failureThreshold"]
                has_started |= failures[kind] == 0
                if kind == "readinessProbe":
                    self.set_ready(failures[kind] == 0 or (self.is_ready and not has_failed))
                elif has_failed:
                    process.terminate()
        self.set_ready(False)
        process.terminate()
        return process.wait(self.spec["terminationGracePeriodSeconds"])

    def passes(self, probe: Object) -> bool:
        get = probe["httpGet"]
        url = f"{get['scheme'].lower()}://{self.address}:{self.port(get['port'])}{get['path']}"
        try:
            # The kubelet does not verify certificates either.
            urllib.request.urlopen(url, timeout=probe["timeoutSeconds"], context=ssl._create_unverified_context()).close()
        except OSError:
            return False
        return True

    def set_ready(self, is_ready: bool) -> None:
        if is_ready != self.is_ready:
            self.is_ready = is_ready
            self.report("Running")

    def report(self, phase: str) -> None:
        ready = {"type": "Ready", "status": str(self.is_ready), "lastTransitionTime": time.strftime("%FT%TZ", time.gmtime())}
        self.cluster.request("PATCH", f"{self.path}/status", {"status": {"phase": phase, "conditions": [ready]}})
