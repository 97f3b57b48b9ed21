#!/usr/bin/env python3
"""Has a hongbao program play a small event, and keeps what it wrote as samples: see README.md."""

import argparse
import base64
import json
import os
import re
import shutil
import signal
import sys
import tarfile
import tempfile
import time
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from cluster import NODES, Cluster, Failure, wait_for
from names import INPUT, Names

#: Pages of the two sponsors. Only the second one's packets are credited at once.
AURORA = "aurora"
BLUEFIN = "bluefin"
PACKETS_PER_USER = 3
ISSUER = "https://login.example"
REFUSED = 7
BUILD = "--build build"
CLOSE = "deploy close --grace 0 --yes --event gala"
#: Host name that the nodes see: RocksDB writes it into every table file.
HOST = "sample"
#: Files that no start needs, and that name paths or processes of this machine.
LEFT_OUT = re.compile(r"LOG(\.old.*)?|OPTIONS-\d+|log|pid|dev\.lock")


@dataclass
class User:
    """A user, and what the user's app has kept. Packets are the answers of the edge."""

    id: int
    token: str
    opened: list[dict[str, Any]] = field(default_factory=list)
    unopened: list[dict[str, Any]] = field(default_factory=list)


class Event:
    """The event of the samples, step by step."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.names = Names(cluster)
        self.users: dict[str, User] = {}
        self.sessions: dict[str, str] = {}
        self.approvals: dict[str, str] = {}
        self.last_user = 0

    def do(self, line: str, person: str = "") -> Any:
        """Runs a command line; notes and returns its JSON."""
        output = json.loads(self.cluster.run(f"{line} -o json", person).stdout)
        self.names.note_output(line, output)
        return output

    def ask(self, line: str) -> str:
        """Has ada run a command line that takes a second treasurer; returns the id of the request."""
        refusal = self.cluster.run(line, "ada", REFUSED).stderr
        found = re.search(r"hongbao approve (\w+)", refusal)
        if not found:
            raise Failure(f"hongbao {line} asks for no approval: {refusal}")
        return found[1]

    def do_with_two(self, line: str) -> str:
        """Has ada run a command line with bob's approval; returns the approval's id."""
        approval = self.ask(line)
        self.do(f"approve {approval} --yes", "bob")
        self.do(line, "ada")
        return approval

    def start(self, base_port: int, hides_host: bool) -> None:
        """Starts a cluster with the treasurers ada and bob, who must agree, and the operator eve."""
        rename = ["unshare", "--map-root-user", "--uts", "sh", "-c", f'hostname {HOST} && exec "$@"', "sh"]
        up = [*(rename if hides_host else []), str(self.cluster.program), "dev", "up"]
        self.cluster.tool(*up, "--base-port", str(base_port))
        (self.cluster.dir / "people").mkdir()
        self.add_person("eve", "operator")
        self.add_person("ada", "treasurer")
        self.add_person("bob", "treasurer", by="ada")
        self.do("dev down")
        file = self.cluster.dir / "cluster.toml"
        file.write_text(file.read_text().replace("treasurers = 1", "treasurers = 2"))
        self.cluster.tool(*up)

    def add_person(self, person: str, role: str, by: str = "") -> None:
        """Adds a person, and waits until every node knows the token."""
        digest = self.do(f"person token cluster/people/{person}.token")["digest"]
        self.do(f"person add {person} --role {role} --digest {digest}", by)
        token = self.token_of(person)
        urls = [self.cluster.url(node, "admin") + "/v1/people" for node in NODES]
        wait_for(
            f"{person} is known", lambda: all(self.cluster.call(url, (), token).status == 200 for url in urls)
        )

    def token_of(self, person: str) -> str:
        """Returns a person's token."""
        return (self.cluster.dir / "people" / f"{person}.token").read_text().strip()

    def push(self) -> bool:
        """Pushes the build. Returns true if all nodes have it: the command is content with two zones."""
        self.do(f"deploy push {BUILD}")
        nodes = self.do(f"deploy status {BUILD}")
        return all(node["verified"] == node["expected"] for node in nodes)

    def publish(self) -> bool:
        """Does the same for the resources."""
        published = self.do("resource publish input/resources --version 1")
        return len(published["nodes"]) == len(NODES)

    def begin(self) -> None:
        """Builds the plan, releases all packets of its first slot, and stores records of other kinds."""
        self.do("plan build --budget input/budget.csv --script input/script.toml --scheme A --out build")
        self.do(f"deploy keys {BUILD}")
        wait_for("every node has the build", self.push)
        self.approvals["used"] = self.do_with_two(f"deploy activate {BUILD} --start-in 1 --slot 7200 --yes")
        self.do(
            "rules set finish_percent=1 pace_percent=10000 user_interval_ms=0 --reason samples --yes", "eve"
        )
        wait_for("every node has the resources", self.publish)
        self.do("resource rollout 1 --percent 100 --spread 0")
        for line in ("put greeting first", "put greeting second", "put gone soon", "del gone"):
            self.cluster.etcdctl(line)
        lease = self.cluster.etcdctl("lease grant 86400").split()[1].decode()
        self.cluster.etcdctl(f"put leased here --lease {lease}")

    def new_user(self) -> User:
        """Logs another user in."""
        self.last_user += 1
        return User(self.last_user, self.do(f"token issue --user {self.last_user}")["token"])

    def json_web_token(self, user: int) -> str:
        """Signs a session as a login service does."""

        def part(data: bytes) -> str:
            return base64.urlsafe_b64encode(data).rstrip(b"=").decode()

        now = self.cluster.now()
        head = {"alg": "EdDSA", "kid": "login"}
        claims = {"iss": ISSUER, "aud": "dev", "sub": str(user), "iat": now, "exp": now + 86_400}
        signed = ".".join(part(json.dumps(half).encode()) for half in (head, claims))
        (self.cluster.work / "signed").write_text(signed)
        signature = self.cluster.tool(
            "openssl", "pkeyutl", "-sign", "-rawin", "-inkey", "login.pem", "-in", "signed"
        )
        return f"{signed}.{part(signature)}"

    def countersigned(self, token: str) -> str:
        """Returns the token with which a node answers a session that it sees for the first time."""
        url = self.cluster.url("a1", "edge") + "/v1/packets"
        return wait_for(
            "a countersignature", lambda: self.cluster.call(url, (), token).headers.get("session-token")
        )

    def log_in(self, user: User) -> None:
        """Gives one user a session of every kind, and revokes the sessions of another."""
        self.cluster.tool("openssl", "genpkey", "-algorithm", "ed25519", "-out", "login.pem")
        self.cluster.tool("openssl", "pkey", "-in", "login.pem", "-pubout", "-out", "login.pub")
        self.do_with_two(f"session keys add login login.pub --issuer {ISSUER} --yes")
        jwt = self.json_web_token(user.id)
        own = self.do(f"token issue --user {user.id} --event gala")["token"]
        self.sessions["own"] = own
        self.sessions["own_countersigned"] = self.countersigned(own)
        self.sessions["jwt"] = jwt
        self.sessions["jwt_countersigned"] = self.countersigned(jwt)
        revoked = self.users["revoked"] = self.new_user()
        self.do(f"session revoke {revoked.id} --yes")

    def win_at(self, node: str, user: User, count: int) -> list[dict[str, Any]]:
        """Wins packets at one node, as an app does: each shake carries the history of the one before."""
        won: list[dict[str, Any]] = []
        for _ in range(count):
            won.append(self.cluster.win(node, user.token, won[-1]["history"] if won else ""))
            self.names.note_json("edge POST /v1/shake", won[-1])
        return won

    def holder(self, role: str, pages: list[str]) -> User:
        """Finds a user who wins packets of these sponsors. Each node gives as many as the limit."""
        while True:
            user = self.new_user()
            won = [packet for node in NODES for packet in self.win_at(node, user, PACKETS_PER_USER)]
            by_page = {page: [packet for packet in won if packet["page"] == page] for page in pages}
            if all(pages.count(page) <= len(packets) for page, packets in by_page.items()):
                user.unopened = [by_page[page].pop() for page in pages]
                self.users[role] = user
                return user

    def open(self, user: User, state: str) -> None:
        """Opens the user's next packet, whose money is to be in `state` when the cluster stops."""
        packet = user.unopened.pop(0)
        answer = self.cluster.open(NODES[len(user.opened)], user.token, packet["ticket"])
        if answer.status != 200:
            raise Failure(f"user {user.id} cannot open a packet: {answer.body.decode()}")
        self.names.note_json("edge POST /v1/open", answer.json())
        user.opened.append({**packet, **answer.json(), "state": state})

    def wait_for_books(self, credited: int, pending: int) -> None:
        """Waits until the books hold this many packets, and the journals name all of them."""

        def agree() -> bool:
            ran = self.cluster.attempt(f"reconcile run {BUILD} -o json")
            # While openings are queued the report is incomplete, and printed with an exit code.
            if not ran.stdout:
                return False
            report = json.loads(ran.stdout)["report"]
            found = (
                report["totals"]["credited"],
                report["totals"]["pending"],
                report["unjournalled"]["count"],
            )
            return found == (credited, pending, 0)

        wait_for(f"{credited} packets are credited and {pending} pending", agree)

    def play(self) -> None:
        """Brings packets into every state, and users to every distance from their limits."""
        at_limit = self.holder("at_limit", [AURORA, AURORA, BLUEFIN, BLUEFIN])
        at_sponsor_limit = self.holder("at_sponsor_limit", [AURORA, AURORA, AURORA, BLUEFIN])
        below_limit = self.holder("below_limit", [BLUEFIN, BLUEFIN, AURORA, AURORA])
        self.log_in(at_limit)
        for role, count in (("full_history", PACKETS_PER_USER), ("lost_answer", 1)):
            user = self.users[role] = self.new_user()
            user.unopened = self.win_at("a1", user, count)

        self.open(at_limit, "credited")
        self.open(below_limit, "credited")
        self.wait_for_books(credited=1, pending=1)
        self.do_with_two(f"reconcile run {BUILD} --credit")
        self.open(at_limit, "pending")
        self.open(at_sponsor_limit, "pending")
        self.wait_for_books(credited=2, pending=2)
        self.do(f"reconcile run {BUILD} --report report.json")

        self.do("switch set settling off --yes", "eve")
        # Settlers read the switch five times a second, and finish the lease that they wait for.
        time.sleep(3)
        self.open(at_limit, "queued")
        self.open(at_sponsor_limit, "queued")
        refusal = self.cluster.open("a1", at_limit.token, at_limit.unopened[0]["ticket"])
        self.names.note_json("edge POST /v1/open", refusal.json())
        self.approvals["open"] = self.ask(CLOSE)
        self.do("kv snapshot save kv.snapshot")
        self.do("money snapshot save money.snapshot")
        self.do("audit export journal.jsonl")
        # These show some names only at nodes that have issued and opened packets.
        self.do("status")
        self.names.note_metrics()

    def stop(self) -> None:
        """Kills c1, so that its next start applies its log again, and stops the other two in good order."""
        self.wait_for_books(credited=2, pending=2)
        nodes = self.do("dev status")["nodes"]
        os.kill(next(node["pid"] for node in nodes if node["id"] == "c1"), signal.SIGKILL)
        self.do("dev down")

    def keep(self, out: Path) -> None:
        """Writes the samples. The cluster must be stopped."""
        work = self.cluster.work
        for folder in ("cluster", "build"):
            pack(work / folder, out / f"{folder}.tar.gz", self.cluster)
        for file in ("kv.snapshot", "money.snapshot", "report.json", "report.json.sig", "journal.jsonl"):
            check_anonymous(work / file, self.cluster)
            shutil.copyfile(work / file, out / file)
        kept = {
            "stopped_at": self.cluster.now(),
            "approvals": self.approvals,
            "sessions": self.sessions,
            "users": {role: asdict(user) for role, user in self.users.items()},
        }
        (out / "event.json").write_text(json.dumps(kept, indent=2) + "\n")

    def look_around(self) -> None:
        """Notes the names that a cluster in mid-event shows."""
        user = self.users["at_limit"]
        for line in (INPUT / "commands.txt").read_text().splitlines():
            if not line.startswith("#"):
                self.do(line.format(user=user.id, packet=user.opened[0]["packet_id"]), "ada")
        self.names.note_settings()
        manifest = self.cluster.call(
            self.cluster.url("a1", "edge") + "/v1/resources/manifest", (), user.token
        )
        values = {
            "build": json.loads((self.cluster.work / "build/manifest.json").read_text())["build"],
            "digest": manifest.json()["files"][0]["digest"],
            "approval": self.ask("deploy close --grace 1h --yes --event gala"),
        }
        self.names.note_routes(values, {"admin": self.token_of("bob"), "edge": user.token})

    def note_edge(self) -> None:
        """Notes the fields of a list with a packet that waits to be opened, and of shakes that win none."""
        token = self.users["lost_answer"].token

        def list_with_packet() -> Any:
            answer = self.cluster.call(self.cluster.url("a1", "edge") + "/v1/packets", (), token).json()
            return answer if answer and "won" in answer else None

        def note_shake(outcome: str) -> None:
            def shake() -> Any:
                answer = self.cluster.post("b1", "/v1/shake", token, {}).json()
                return answer if answer and answer.get("outcome") == outcome else None

            self.names.note_json("edge POST /v1/shake", wait_for(f"a shake is {outcome}", shake))

        self.names.note_json("edge GET /v1/packets", wait_for("a list shows what was won", list_with_packet))
        self.do("rules set switch.packets=off user_interval_ms=60000 --yes")
        note_shake("throttled")
        self.do("slot skip early --yes")
        note_shake("closed")

    def finish(self) -> None:
        """Ends the event, for the names that only its last commands show."""
        self.do("switch set settling on --yes", "ada")
        self.wait_for_books(credited=3, pending=3)
        self.do_with_two(CLOSE)
        credit = f"reconcile run {BUILD} --credit"
        # An approval to credit may hold for more than one command.
        if self.cluster.attempt(credit, "ada").returncode != 0:
            self.do_with_two(credit)
        self.do_with_two(f"refund run {BUILD} --yes")


def check_anonymous(file: Path, cluster: Cluster) -> None:
    """Fails if a file names a path or the host name of this machine."""
    content = file.read_bytes()
    for path in (cluster.work, cluster.program.parent):
        if bytes(path) in content:
            raise Failure(f"{file} names the path {path}")
    if content.count(b"host.identity") != content.count(f"host.identity{HOST}".encode()):
        raise Failure(f"{file} names this machine")


def pack(folder: Path, archive: Path, cluster: Cluster) -> None:
    """Packs a folder without owners and times."""

    def cleaned(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
        if LEFT_OUT.fullmatch(Path(entry.name).name):
            return None
        if entry.isfile():
            check_anonymous(folder.parent / entry.name, cluster)
        entry.uid = entry.gid = entry.mtime = 0
        entry.uname = entry.gname = ""
        return entry

    with tarfile.open(archive, "w:gz", format=tarfile.GNU_FORMAT) as tar:
        tar.add(folder, folder.name, filter=cleaned)


def main() -> None:
    """Plays the event with the program that the command line names."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="the hongbao program")
    parser.add_argument("out", type=Path, help="folder for the samples; it must not exist")
    parser.add_argument("--base-port", type=int, default=7000, help="first of 30 free ports")
    parser.add_argument("--names-only", action="store_true", help="write names.txt and no samples")
    options = parser.parse_args()
    if options.out.exists():
        raise Failure(f"{options.out} exists, and samples are never written again: name another folder")
    with tempfile.TemporaryDirectory() as work:
        cluster = Cluster(options.program.resolve(), Path(work).resolve())
        shutil.copytree(INPUT, cluster.work / "input")
        staged = cluster.work / "samples"
        staged.mkdir()
        event = Event(cluster)
        try:
            event.names.note_command_line()
            event.start(options.base_port, hides_host=not options.names_only)
            event.begin()
            event.play()
            event.stop()
            if not options.names_only:
                event.keep(staged)
            event.do("dev up")
            event.look_around()
            event.note_edge()
            event.finish()
        finally:
            cluster.attempt("dev down")
        (staged / "names.txt").write_text(event.names.text())
        shutil.copytree(staged, options.out)


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(f"pin.py: {failure}")
