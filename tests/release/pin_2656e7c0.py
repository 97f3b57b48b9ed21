#!/usr/bin/env python3
"""Writes the samples of `hongbao migrate` with the program of commit 2656e7c0.

One cluster is packed twice: killed in mid-event, and after that program has finished the same event.
"""

import argparse
import json
import os
import shutil
import signal
import sys
import tempfile
from pathlib import Path
from typing import Any

from cluster import NODES, Cluster, Failure, wait_for
from event import HOST
from pin import pack

BUILD = "--build build"
BUDGET = """\
batch_id,merchant_id,merchant_name,account,kind,count,total_yuan,min_yuan,max_yuan,split,tiers,funded_on
1,1001,Aurora Soda,ESC-1,logo,600,600.00,0.10,2.90,lucky,,2016-01-25
2,1002,Bluefin Air,ESC-2,logo,300,958.80,3.00,8.88,tiers,8.88x10;3.00x290,2016-01-17
"""
SCRIPT = """\
[event]
id = "gala"
name = "The event of the samples"
timezone = "Asia/Shanghai"
claims_per_user = 2
open_grace_minutes = 600
[seal]
key_budget_yuan = "500.00"
[instant]
min_yuan = "3.00"
[[slot]]
id = "rain"
start = "2016-02-07T20:00:00"
end = "2016-02-07T21:00:00"
[[scheme]]
id = "A"
share.logo = { rain = 100 }
[[page]]
id = "greeting"
merchant_id = 1001
weight = 1
"""
PARTITIONS = 2
#: Deliveries after which a message becomes a dead letter.
ATTEMPTS_MAX = 20
#: A key that the queue places in partition 0.
KEY = b"b"


def varint(number: int) -> bytes:
    """Encodes a number as protobuf does."""
    low, rest = number & 0x7F, number >> 7
    return bytes([low | 0x80]) + varint(rest) if rest else bytes([low])


def message(*fields: int | bytes) -> bytes:
    """Encodes a protobuf message whose fields are numbered from 1."""
    encoded = b""
    for number, value in enumerate(fields, 1):
        if isinstance(value, int):
            encoded += varint(number << 3) + varint(value)
        else:
            encoded += varint(number << 3 | 2) + varint(len(value)) + value
    return encoded


def first_field(encoded: bytes) -> bytes:
    """Returns the first field of a message, which must hold bytes."""
    length, shift, at = 0, 0, 1
    while True:
        length |= (encoded[at] & 0x7F) << shift
        shift, at = shift + 7, at + 1
        if encoded[at - 1] < 0x80:
            return encoded[at : at + length]


class OldCluster(Cluster):
    """A dev cluster of that commit, which has no TLS."""

    def url(self, node: str, port: str) -> str:
        """Returns the beginning of the URLs at a port of a node."""
        return super().url(node, port).replace("https", "http")

    def certificates(self) -> list[str]:
        """Returns no options."""
        return []

    def etcdctl(self, line: str, node: str = "a1") -> bytes:
        """Runs a command line of etcdctl."""
        return self.tool("etcdctl", "--endpoints", self.url(node, "etcd"), "--command-timeout=60s", *line.split())

    def do(self, line: str) -> Any:
        """Runs a command on this cluster, and returns its JSON."""
        return json.loads(self.run(f"{line} --dir cluster -o json").stdout)

    def up(self, *words: str) -> None:
        """Starts the nodes under a host name that says nothing about this machine."""
        rename = ["unshare", "--map-root-user", "--uts", "sh", "-c", f'hostname {HOST} && exec "$@"', "sh"]
        self.tool(*rename, str(self.program), "dev", "up", "--dir", "cluster", *words)

    def kill(self, *nodes: str) -> None:
        """Ends nodes without letting them flush their state."""
        pids = json.loads((self.dir / "dev.json").read_text())["pids"]
        for node in nodes:
            os.kill(pids[node], signal.SIGKILL)
        for node in nodes:
            wait_for(f"{node} has ended", lambda node=node: self.call(self.url(node, "admin")).status == 0)

    def queue(self, method: str, *fields: int | bytes) -> bytes:
        """Calls the queue at the node that leads the partition; returns the reply."""
        body = message(*fields)
        (self.work / "request").write_bytes(b"\0" + len(body).to_bytes(4, "big") + body)
        options = ["--http2-prior-knowledge", "-H", "content-type: application/grpc", "--data-binary", "@request"]

        def attempt() -> list[bytes] | None:
            for node in NODES:
                answer = self.call(f"{self.url(node, 'peers')}/hongbao.queue.v1.Queue/{method}", options)
                if answer.headers.get("grpc-status") == "0":
                    return [answer.body[5:]]
            return None

        return wait_for(f"the queue answers {method}", attempt)[0]

    def pause(self, is_paused: bool) -> None:
        """Stops or resumes all deliveries."""
        for partition in range(PARTITIONS):
            self.queue("Pause", partition, int(is_paused))

    def bury(self, partition: int) -> bool:
        """Makes a partition's next message a dead letter. Returns false if it has none."""
        for _ in range(ATTEMPTS_MAX):
            reply = self.queue("Lease", partition, 1, 60_000, 500)
            if not reply:
                return False
            self.queue("Nack", first_field(first_field(reply)), 0, b"the consumer gave up")
        return True


class Event:
    """The event, and what its users were told."""

    def __init__(self, cluster: OldCluster) -> None:
        self.cluster = cluster
        self.opened: list[dict[str, Any]] = []

    def open(self, user: int, node: str, part: str) -> None:
        """Lets a user win and open a packet. `part` says what the samples use it for."""
        token = self.cluster.do(f"token issue --user {user}")["token"]
        answer = self.cluster.open(node, token, self.cluster.win(node, token)["ticket"]).json()
        if answer.get("status") != "opened":
            raise Failure(f"user {user} could not open a packet: {answer}")
        self.opened.append({"user": user, "part": part, **answer})

    def reconcile(self, more: str = "") -> Any:
        """Waits until the queue is settled, and returns the report."""
        return wait_for("a complete report", lambda: self.report(more))

    def report(self, more: str) -> Any:
        """Returns the report if it is complete."""
        ran = self.cluster.attempt(f"reconcile run {BUILD} {more} --dir cluster -o json")
        return json.loads(ran.stdout)["report"] if ran.returncode == 0 else None

    def flushed_part(self) -> None:
        """Writes keys and messages of other programs, and flushes them by a restart."""
        cluster = self.cluster
        for line in ("put gone soon", "put greeting compacted", "del gone", "put greeting first", "compact 5"):
            cluster.etcdctl(line)
        for line in ("put greeting second", "put tmp/1 x", "put tmp/2 y", "del --prefix tmp/", "put tmp/1 again"):
            cluster.etcdctl(line)
        lease = cluster.etcdctl("lease grant 1000000").split()[1].decode()
        cluster.etcdctl(f"put leased here --lease {lease}")
        cluster.etcdctl("user add sue:secret")
        cluster.queue("Enqueue", 0, message(KEY, b"letter", b"a dead letter"))
        if not cluster.bury(0):
            raise Failure("the letter was not delivered")
        cluster.queue("Enqueue", 0, message(KEY, b"stray", b"no opening"))
        cluster.do("dev down")
        # A killed node skips the records that it had reserved, and would wait minutes for the next ones.
        file = cluster.dir / "cluster.toml"
        file.write_text(file.read_text().replace("reserve_records = 256", "reserve_records = 2"))
        cluster.up()

    def logged_part(self) -> None:
        """Plays the event. Nodes are only killed, so all of it is in the logs alone."""
        cluster = self.cluster
        for line in ("keys", "push", "activate --start-in 1 --slot 900"):
            cluster.do(f"deploy {line} {BUILD}")
        for user in range(1, 7):
            self.open(user, NODES[user % 3], "credited")
        for node, part in zip(NODES, ("credited", "credited", "over_limit"), strict=True):
            self.open(7, node, part)
            self.wait_settled()
        self.credit()
        for user in range(8, 14):
            self.open(user, NODES[user % 3], "settled")
        self.open(8, "a1", "settled")
        self.wait_settled()
        cluster.pause(True)
        self.open(14, "a1", "dead_letter")
        self.bury_without_settlers()
        self.open(8, "b1", "over_limit")
        cluster.etcdctl("put greeting third")
        cluster.kill("a1")
        for user in range(15, 21):
            self.open(user, NODES[1 + user % 2], "queued")
        wait_for("a put without a1", self.put_without_a1)
        cluster.kill("b1", "c1")

    def put_without_a1(self) -> bool:
        """Writes a key that the disk of a1 lacks."""
        try:
            return bool(self.cluster.etcdctl("put without a1", "b1"))
        except Failure:
            return False

    def wait_settled(self) -> None:
        """Waits until every open has a row."""
        for packet in self.opened[-7:]:
            trace = f"packet trace {packet['packet_id']} --dir cluster"
            wait_for("an open is settled", lambda trace=trace: self.cluster.attempt(trace).returncode == 0)

    def credit(self) -> None:
        """Credits the pending packets. The dead letter keeps the report incomplete."""
        self.cluster.attempt(f"reconcile run {BUILD} --credit --dir cluster")

    def bury_without_settlers(self) -> None:
        """Makes the queued opening a dead letter, while nodes lack the key that settling needs."""
        cluster = self.cluster
        keys = list(cluster.dir.glob("*/secrets/*/build.key"))
        cluster.kill(*NODES)
        for key in keys:
            key.rename(key.with_suffix(".hidden"))
        cluster.up()
        cluster.pause(False)
        if not any(cluster.bury(partition) for partition in range(PARTITIONS)):
            raise Failure("no opening was queued")
        cluster.pause(True)
        for key in keys:
            key.with_suffix(".hidden").rename(key)

    def finish(self) -> dict[str, Any]:
        """Ends the event with the old program; returns its last word on books and keys."""
        cluster = self.cluster
        cluster.up()
        everything = (0, 2**64 - 1)
        cluster.queue("PurgeDead", 0, *everything, 1)
        for partition in range(PARTITIONS):
            cluster.queue("Redrive", partition, *everything, 1)
        cluster.pause(False)
        cluster.do("deploy close")
        self.reconcile("--credit")
        cluster.do(f"refund run {BUILD}")
        report = self.reconcile()
        lines = ["get a z", *(f"get a z --rev {revision}" for revision in range(5, 14))]
        keys = {line: json.loads(cluster.etcdctl(f"{line} -w json")).get("kvs") for line in lines}
        cluster.do("dev down")
        return {"opened": self.opened, "totals": report["totals"], "keys": keys}


def main() -> None:
    """Plays the event with the program that the command line names."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="the hongbao program of commit 2656e7c0")
    parser.add_argument("out", type=Path, help="folder for the samples; it must not exist")
    parser.add_argument("--base-port", type=int, default=7000, help="first of 30 free ports")
    options = parser.parse_args()
    if options.out.exists():
        raise Failure(f"{options.out} exists, and samples are never written again: name another folder")
    with tempfile.TemporaryDirectory() as work:
        cluster = OldCluster(options.program.resolve(), Path(work).resolve())
        staged = cluster.work / "samples"
        staged.mkdir()
        (cluster.work / "budget.csv").write_text(BUDGET)
        (cluster.work / "script.toml").write_text(SCRIPT)
        event = Event(cluster)
        try:
            cluster.run("plan build --budget budget.csv --script script.toml --scheme A --out build")
            cluster.up("--base-port", str(options.base_port))
            event.flushed_part()
            event.logged_part()
            pack(cluster.dir, staged / "killed.tar.gz", cluster)
            (staged / "event.json").write_text(json.dumps(event.finish(), indent=1) + "\n")
            pack(cluster.dir, staged / "refunded.tar.gz", cluster)
        finally:
            cluster.attempt("dev down --dir cluster")
        pack(cluster.work / "build", staged / "build.tar.gz", cluster)
        shutil.copytree(staged, options.out)


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(f"pin_2656e7c0.py: {failure}")
