"""The names on which other programs rely, as a given program shows them.

A name is one line of words: its kind, its place, and the name itself. A JSON field or a metric also
has a type, after ` : `.
"""

import itertools
import re
import tomllib
from collections.abc import Collection
from pathlib import Path
from typing import Any

from cluster import NODES, Answer, Cluster, Failure, wait_for

INPUT = Path(__file__).parent / "input"
#: Keys of JSON objects that are data and no field names: numbers, zones, nodes, ids and digests.
DATA_KEY = re.compile(r"\d+|[abc]\d*|[0-9a-f]{12,}")
#: gRPC codes for a method that does not exist: the peers port says "denied", the others "unimplemented".
GRPC_UNKNOWN_METHOD = ("7", "12")
#: Whether a rebalance moves anything depends on the elections before it. The OpenAPI file is documentation.
#: Only the office's own page reads the office's answers.
UNPINNED_ANSWERS = ("/v1/rebalance", "/v1/openapi.json", "/office/audience/{build}", "/office/picture")
#: Names that a run shows only by chance: they depend on elections, on timing, or on which packets were won.
BY_CHANCE = (
    "/v1/members .leads[]",
    "/v1/packets?events=all .won",
    "deploy activate .warnings[]",
    "event launch .warnings[]",
    "payout close .within_maximum.first[]",
    "payout retry .skipped[]",
    "zone undrain .left[]",
    "zone undrain .moved[]",
    ".notices[]",
    ".troubles[]",
)
#: A value for every rule of a running event.
RULES = {
    "claims_per_user_max": "1",
    "claims_per_user_per_day_max": "1",
    "claims_per_user_per_slot_max": "1",
    "claims_per_user_per_sponsor_max": "1",
    "degrade": "L1",
    "exposures.aurora": "5",
    "finish_percent": "50",
    "nothing_percent": "50",
    "pace_percent": "50",
    "page_weight.aurora": "5",
    "quota_per_s": "5",
    "quota_per_s.a": "5",
    "quota_per_s.a1": "5",
    "shows.logo": "video",
    "shows.page": "video",
    "shows.picture": "video",
    "shows.video": "logo",
    "sponsor.1001": "stopped",
    "switch.opens": "off",
    "switch.packets": "off",
    "switch.pages": "off",
    "switch.settling": "off",
    "user_interval_ms": "5",
}


def type_of(value: Any) -> str:
    """Returns the name that JSON has for the type of a value."""
    types = {bool: "boolean", int: "number", float: "number", str: "string", list: "array", dict: "object"}
    return types.get(type(value), "null")


def fields(value: Any, path: str = "") -> set[tuple[str, str]]:
    """Returns the path and the type of everything inside a value."""
    children: list[tuple[str, Any]] = []
    if isinstance(value, dict):
        children = [
            (f"{path}.{'*' if DATA_KEY.fullmatch(key) else key}", item) for key, item in value.items()
        ]
    elif isinstance(value, list):
        children = [(f"{path}[]", item) for item in value]
    found = {(child, type_of(item)) for child, item in children}
    return found.union(*(fields(item, child) for child, item in children))


def listed(names: Collection[str]) -> str:
    """Returns the text of names.txt. A field that was seen with a value is not listed as null, too."""
    typed = {line.rpartition(" : ")[0] for line in names if not line.endswith(" : null")}
    kept = {line for line in names if line.removesuffix(" : null") not in typed}
    return "".join(f"{line}\n" for line in sorted(kept) if not any(name in line for name in BY_CHANCE))


def on_kubernetes(settings: str) -> str:
    """Returns a cluster.toml whose nodes are pods."""
    head, *nodes = re.sub(r"\[install\]\n(.+\n)+", "", settings).split("[[node]]")
    pods = (node.replace("127.0.0.1:", f"{tomllib.loads(node)['id']}-0.nodes.gala.svc:") for node in nodes)
    return "[[node]]".join((head, *pods)) + (INPUT / "kubernetes.toml").read_text()


class Names:
    """The names that were seen so far."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.lines: set[str] = set()
        self.commands: set[str] = set()

    def note_json(self, place: str, value: Any) -> None:
        """Notes the fields of an output or an answer."""
        self.lines.update(f"json {place} {path} : {kind}" for path, kind in fields(value))

    def note_output(self, line: str, value: Any) -> None:
        """Notes the fields of what a command line printed."""
        command = max(
            (known for known in self.commands if f"hongbao {line} ".startswith(f"{known} ")), key=len
        )
        self.note_json(command, value)

    def note_command_line(self) -> None:
        """Notes commands and flags from the completions for elvish, which list all of them."""
        command = ""
        for line in self.cluster.run("completions elvish").stdout.splitlines():
            if begun := re.match(r"\s*&'([^']+)'= \{", line):
                command = begun[1].replace(";", " ")
            if "help" in command.split() or not command:
                continue
            self.commands.add(command)
            self.lines.add(f"command {command}")
            flag = re.match(r"\s*cand (-\S+)", line)
            if flag and flag[1] not in ("-h", "--help"):
                self.lines.add(f"flag {command} {flag[1]}")
        for command in ("", "serve", "status", "kv snapshot save"):
            text = self.cluster.run(f"{command} --help").stdout
            self.lines.update(f"setting environment {name}" for name in re.findall(r"HONGBAO_[A-Z_]+", text))

    def note_keys(self, file: str, text: str) -> None:
        """Notes the keys of a TOML file that the program has accepted."""
        keys = fields(tomllib.loads(text))
        self.lines.update(f"setting {file} {path}" for path, _ in keys if not path.endswith("[]"))

    def note_settings(self) -> None:
        """Has the program read every key and every rule. It refuses one that it does not know."""
        own = self.cluster.settings()
        text = (INPUT / "cluster.toml").read_text()
        text = text.replace("SESSION_KEY", own["session_public_key"].strip())
        text = text.replace("RESOURCE_KEY", own["resource_public_key"].strip())
        variants = [text + backend.read_text() for backend in sorted((INPUT / "payout").iterdir())]
        for settings in (*variants, on_kubernetes(variants[0])):
            (self.cluster.work / "every-key.toml").write_text(settings)
            self.cluster.run("token issue --user 1 --cluster every-key.toml --key cluster/secrets/session.key")
            self.note_keys("cluster.toml", settings)
        self.cluster.run("plan check --budget input/budget.csv --script input/script.toml")
        self.note_keys("script.toml", (INPUT / "script.toml").read_text())
        columns = (INPUT / "budget.csv").read_text().splitlines()[0].split(",")
        self.lines.update(f"setting budget.csv {column}" for column in columns)
        rules = " ".join(f"{key}={value}" for key, value in RULES.items())
        self.cluster.run(f"rules set {rules} --dry-run")
        self.lines.update(f"setting rule {key}" for key in RULES)

    def note_metrics(self) -> None:
        """Notes the metrics of all nodes, with their types and the names of their labels."""
        for node in NODES:
            for port in ("admin", "etcd"):
                page = self.cluster.call(self.cluster.url(node, port) + "/metrics").body.decode()
                for name, kind in re.findall(r"^# TYPE (\S+) (\S+)", page, re.MULTILINE):
                    self.lines.add(f"metric {port} {name} : {kind}")
                for name, labels in re.findall(r"^(\w+)\{(.*)\}", page, re.MULTILINE):
                    self.lines.update(
                        f"metric {port} {name} {label}" for label in re.findall(r'(\w+)="', labels)
                    )

    def note_routes(self, values: dict[str, str], tokens: dict[str, str]) -> None:
        """Notes the routes of routes.txt that are served, with the fields of what they answer and take.

        `values` fill the braces in paths, and `tokens` has the bearer token for each port that wants one.
        """
        for port in ("admin", "edge", "etcd", "peers", "office"):
            for method in ("GET",) if port == "office" else ("GET", "GRPC"):
                if is_served(self.probe(port, method, "/no.such.Service/Call", tokens)):
                    raise Failure(
                        f"the {port} port seems to serve any {method} route, so no answer is evidence"
                    )
        for route in (INPUT / "routes.txt").read_text().splitlines():
            if route.startswith("#"):
                continue
            port, method, path = route.split()
            # A node may read the build before the body, whose refusal is wanted here.
            filled = path.replace("/builds/-/keys/", "/builds/{build}/keys/").format_map(values)
            answer = self.probe(port, method, filled, tokens)
            if not is_served(answer):
                continue
            self.lines.add(f"route {route}")
            body = answer.json()
            if answer.status == 200 and path not in UNPINNED_ANSWERS:
                self.note_json(route, body)
            elif answer.status != 200 and port == "admin" and body:
                self.note_json("admin refusal", body)
                # The refusal of an unknown field lists the known ones.
                known = body["error"]["message"].partition(", expected ")[2]
                self.lines.update(f"json {route} takes {name}" for name in re.findall(r"`(\w+)`", known))

    def probe(self, port: str, method: str, path: str, tokens: dict[str, str]) -> Answer:
        """Calls a route with a body that it cannot act on."""
        options = ["--request", method]
        if method == "GRPC":
            options = ["--http2-prior-knowledge", "--header", "content-type: application/grpc", "--data", ""]
        elif method in ("POST", "PUT"):
            options += ["--header", "content-type: application/json", "--data", '{"no_such_field":0}']
        url = self.cluster.url("a1", port) + path
        # A stream stays open after its head, so the first attempts are short.
        seconds = itertools.count(1)

        def attempt() -> Answer | None:
            answer = self.cluster.call(
                url, [*options, "--max-time", str(next(seconds))], tokens.get(port, "")
            )
            return answer if answer.is_final() and (answer.is_whole or method == "GRPC") else None

        return wait_for(f"{port} {method} {path} is answered", attempt)


def is_served(answer: Answer) -> bool:
    """Returns true if the answer comes from a route that exists."""
    return answer.status not in (404, 405) and answer.headers.get("grpc-status") not in GRPC_UNKNOWN_METHOD
