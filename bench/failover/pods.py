"""Runs workers in network namespaces, which reach each other and the broker through the script's own namespace."""

import itertools
import json
import os
import pathlib
import subprocess
import sys
import urllib.request
from typing import Any

import common
import proxy

BROKER_HOST = "10.0.0.1"
POD_NUMBERS = itertools.count(1)
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def run(command: str) -> None:
    subprocess.run(command.split(), check=True)


def set_forwarding(interface: str, is_enabled: bool) -> None:
    pathlib.Path(f"/proc/sys/net/ipv4/conf/{interface}/forwarding").write_text(str(int(is_enabled)))


def create_network() -> None:
    if os.getpid() != 1:
        sys.exit("start this script with bench/failover/run, which gives it a network of its own")

    # `ip netns` keeps its names there.
    run("mount -t tmpfs tmpfs /run")

    run("ip link set lo up")
    run(f"ip address add {BROKER_HOST} dev lo")
    run("ip route add blackhole 10.1.0.0/16")


class Broker(common.Broker):
    """Listens on an address that the pods can reach, and creates topics without another program."""

    def __init__(self, work: pathlib.Path, node: str) -> None:
        super().__init__(work)  # type: ignore[no-untyped-call]
        self.address = f"{BROKER_HOST}:9092"
        self.node = node

    def topics(self, *arguments: str) -> str:
        command = [self.node, "topics", "--bootstrap-servers", self.address, *arguments]

        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout

    def create_topic(self, name: str) -> None:
        self.topics("create", name)


class Pod:
    def __init__(self, broker: Broker, group: str, has_proxy: bool) -> None:
        number = next(POD_NUMBERS)
        self.name = f"pod{number}"
        self.address = f"10.1.0.{number}"
        self.worker_id = f"{self.address}:{proxy.PORT}"
        self.directory = broker.work / f"{group}-{self.name}"

        self.directory.mkdir()
        self.connect()

        settings = {
            "listeners": f"http://{'127.0.0.1' if has_proxy else self.address}:{proxy.PORT}",
            "rest.advertised.host.name": self.address,
            # Gossip uses UDP, which bypasses a mesh.
            "cluster.listener": self.worker_id,
        }
        properties = common.worker_properties(broker.address, self.directory, group, proxy.PORT, settings)

        self.proxy = self.start("proxy", sys.executable, "-B", proxy.__file__, self.address) if has_proxy else None
        self.worker = self.start("worker", broker.node, "distributed", str(properties))

    def connect(self) -> None:
        run(f"ip netns add {self.name}")
        run(f"ip link add {self.name} up type veth peer eth0 netns {self.name}")
        run(f"ip route add {self.address} dev {self.name} src {BROKER_HOST}")
        set_forwarding(self.name, True)

        run(f"ip -n {self.name} link set lo up")
        run(f"ip -n {self.name} link set eth0 up")
        run(f"ip -n {self.name} address add {self.address} dev eth0")
        run(f"ip -n {self.name} route add default via {BROKER_HOST} dev eth0 onlink")

    def start(self, name: str, *command: str) -> subprocess.Popen[bytes]:
        # The sources print each record to standard output.
        with open(self.directory / f"{name}.log", "wb") as log:
            return subprocess.Popen(["ip", "netns", "exec", self.name, *command], stdout=subprocess.DEVNULL, stderr=log)

    def request(self, method: str, path: str, body: dict[str, str] | None = None) -> Any:
        data = None if body is None else json.dumps(body).encode()
        headers = {"Content-Type": "application/json"}
        request = urllib.request.Request(f"http://{self.worker_id}{path}", data, headers, method=method)

        with HTTP.open(request, timeout=common.REQUEST_SECONDS) as response:
            return json.load(response)

    def is_running(self) -> bool:
        return self.worker.poll() is None

    def shut_down(self) -> None:
        self.worker.terminate()
        self.worker.wait(common.STOP_SECONDS)

    def kill_worker(self) -> None:
        self.worker.kill()
        self.worker.wait()

    def block_peers(self) -> None:
        """Drops its packets to other pods. It still reaches the broker."""
        set_forwarding(self.name, False)

    def unplug(self) -> None:
        run(f"ip link delete {self.name}")

    def close(self) -> None:
        self.kill_worker()

        if self.proxy is not None:
            self.proxy.kill()
            self.proxy.wait()
