#!/usr/bin/env python3
"""Measures today's release build beside that of commit 2656e7c0; see callers.md.

Usage: beside_old_build.py OLD NEW CLUSTERS [settle]. Needs wrk and curl, and the ports 7000 to 7130.
"""
import http.client, json, random, signal, statistics, subprocess, sys, tempfile, time
from pathlib import Path

PAIRS = {"put": 4, "get": 8, "enqueue": 4, "shake": 4, "open": 4}
if sys.argv[4:] == ["settle"]:
    PAIRS = {"settle": 4}
USERS, TICKETS_EACH, PACKETS = 200, 150, 1_200_000
BUDGET = f"""batch_id,merchant_id,merchant_name,account,kind,count,total_yuan,min_yuan,max_yuan,split,tiers,funded_on
1,1001,Aurora Soda,ESC-1001-L,logo,{PACKETS},{PACKETS // 100}.00,0.01,0.01,fixed,,2016-01-25
"""
SCRIPT = """event = { id = "beside", name = "Beside", timezone = "Asia/Shanghai", claims_per_user = 2000000 }
seal = { key_budget_yuan = "250000.00" }
slot = [{ id = "only", start = "2016-02-07T20:00:00", end = "2016-02-07T21:00:00" }]
scheme = [{ id = "A", share = { logo = { only = 100 } } }]
"""
# Sends the lines of a file in turn, and counts the answers that have a word.
LUA = r"""
local all, at, word = {}, 0
good = 0
function init(args)
  word = args[2]
  for line in io.lines(args[1]) do
    local token, body = line:match("(%S+) (.*)")
    all[#all + 1] = wrk.format("POST", nil, { authorization = "Bearer " .. token }, body)
  end
end
function request() at = at + 1; return all[at % #all + 1] end
function response(_, _, body) if body:find(word, 1, true) then good = good + 1 end end
function setup(thread) one = thread end
function done(run) print(one:get("good"), run.requests, run.duration) end
"""


def run(*words):
    ran = subprocess.run([*map(str, words)], capture_output=True, text=True, errors="replace")
    assert ran.returncode == 0, (words, ran.stderr)
    return ran.stdout


class Side:
    def __init__(self, program, work, is_old):
        self.program, self.work, self.is_old, self.build = program, work, is_old, work / "build"
        work.mkdir()
        for name, text in (("budget.csv", BUDGET), ("script.toml", SCRIPT), ("count.lua", LUA)):
            (work / name).write_text(text)
        inputs = ("--budget", work / "budget.csv", "--script", work / "script.toml", "--scheme", "A")
        run(program, "plan", "build", *inputs, "--out", self.build)
        more = () if is_old else ("--insecure", "--base-port", 7100)
        self.nodes = json.loads(self.cli("dev", "up", *more, "-o", "json"))["nodes"]

    def cli(self, *words):
        return run(self.program, *words, "--dir", self.work / "cluster")

    def call(self, method, message):
        """Makes a gRPC call at the peers port of the node that takes it."""
        (self.work / "call").write_bytes(bytes([0, 0, 0, 0, len(message)]) + message)
        curl = ("curl", "-si", "--noproxy", "*", "--http2-prior-knowledge", "-H", "content-type: application/grpc")
        urls = (f"http://{node['peers']}/hongbao.{method}" for node in self.nodes)
        assert any("grpc-status: 0" in run(*curl, "--data-binary", f"@{self.work}/call", url) for url in urls)

    def set_settling(self, is_on):
        if not self.is_old:
            return self.cli("switch", "set", "settling", "on" if is_on else "off", "--yes")
        for partition in (0, 1):
            self.call("queue.v1.Queue/Pause", bytes([8, partition, 16, not is_on]))

    def until_quiet(self):
        while True:
            before = self.ticks()
            time.sleep(0.3)
            if self.ticks() - before < 7:
                return

    def settle(self):
        """Measures as `measure` does how a full queue is settled, with nothing else to do."""
        self.set_settling(False)
        lines = self.win()
        (self.work / "requests").write_text("\n".join(lines))
        url = f"http://{self.nodes[0]['edge']}/v1/open"
        told = run("wrk", "-t1", f"-c{USERS}", "-d8", "-s", self.work / "count.lua", url, self.work / "requests", "amount")
        assert len(lines) + USERS < int(told.split()[-3]), "not all packets were opened"
        self.until_quiet()
        before, began = self.ticks(), time.monotonic()
        self.set_settling(True)
        time.sleep(0.6)
        self.until_quiet()
        return len(lines) / (time.monotonic() - began), (self.ticks() - before) / len(lines)

    def begin(self):
        """Starts a slot whose packets are all released within two seconds."""
        for step in ("keys", "push"):
            self.cli("deploy", step, "--build", self.build)
        yes = () if self.is_old else ("--yes",)
        self.cli("deploy", "activate", "--build", self.build, "--start-in", 1, "--slot", 200, *yes)
        rules = {"quota_per_s": 10**9, "user_interval_ms": 0}
        if self.is_old:
            # That build has no command for it: a transaction with one put, at the peers port.
            field = lambda number, value: bytes([number << 3 | 2, len(value)]) + value
            rules = json.dumps({"format": 1, "finish_permille": 10, **rules}).encode()
            txn = field(2, field(2, field(1, b"hongbao/rules") + field(2, rules)))
            self.call("kvsvr.v1.DataKv/ControlTxn", txn)
        else:
            self.cli("rules", "set", "finish_percent=1", *(f"{k}={v}" for k, v in rules.items()), "--yes")
        self.tokens = [self.cli("token", "issue", "--user", user + 1).strip() for user in range(USERS)]

    def win(self):
        """Returns requests that open packets, more than a second takes."""
        edge, won = http.client.HTTPConnection(self.nodes[0]["edge"]), []
        while len(won) < USERS * TICKETS_EACH:
            token = self.tokens[len(won) % USERS]
            edge.request("POST", "/v1/shake", b"", {"authorization": f"Bearer {token}"})
            if ticket := json.load(edge.getresponse()).get("ticket"):
                won.append(f"{token} {json.dumps({'ticket': ticket})}")
        return won

    def ticks(self):
        stats = (Path(f"/proc/{node['pid']}/stat").read_text().split() for node in self.nodes)
        return sum(int(stat[13]) + int(stat[14]) for stat in stats)

    def measure(self, op):
        """Returns operations a second, and the servers' processor time for each."""
        if op == "settle":
            return self.settle()
        if op in ("shake", "open"):
            lines = self.win() if op == "open" else [f"{token} {{}}" for token in self.tokens]
            (self.work / "requests").write_text("\n".join(lines))
            url, word = f"http://{self.nodes[0]['edge']}/v1/{op}", "amount" if op == "open" else "ticket"
            before = self.ticks()
            told = run("wrk", "-t1", f"-c{USERS}", "-d1", "-s", self.work / "count.lua", url, self.work / "requests", word)
            count, sent, micros = map(float, told.split()[-3:])
            assert op == "shake" or sent < len(lines), "packets were opened twice"
            rate = count * 1e6 / micros
        else:
            endpoints, before = ",".join(node["etcd"] for node in self.nodes), self.ticks()
            if op == "enqueue":
                told = self.cli("bench", "queue", "--seconds", 1, "-o", "json")
            else:
                told = run(NEW, "bench", "kv", "--endpoints", endpoints, "--op", op, "--clients", 64, "--seconds", 1, "-o", "json")
            told = json.loads(told)
            assert told["errors"] == 0, told
            rate, count = told["ops_per_second"], told["ops"]
        taken = self.ticks() - before
        # What is settled afterwards must not slow the other side down.
        if op == "open":
            self.until_quiet()
        return rate, taken / count


OLD, NEW, CLUSTERS = sys.argv[1:4]
found = {op: [] for op in PAIRS}
# So that the nodes are ended, too.
signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
for cluster in range(int(CLUSTERS)):
    with tempfile.TemporaryDirectory() as work:
        sides = []
        try:
            sides.append(Side(OLD, Path(work, "old"), True))
            sides.append(Side(NEW, Path(work, "new"), False))
            for op, pairs in PAIRS.items():
                if op in ("shake", "settle"):
                    # These take most of the time, and differ by far more than their noise.
                    if op == "shake" and cluster % 6:
                        break
                    for side in sides:
                        side.begin()
                    time.sleep(3)
                for pair in range(pairs):
                    # Each side is first in half of the pairs.
                    order = -1 if pair % 2 else 1
                    old, new = [side.measure(op) for side in sides[::order]][::order]
                    found[op].append((new[0] / old[0], new[1] / old[1], new[0], old[0]))
        finally:
            for side in sides:
                side.cli("dev", "down")
for op, pairs in found.items():
    ratios = [pair[0] for pair in pairs]
    medians = sorted(statistics.median(random.choices(ratios, k=len(ratios))) for _ in range(2000))
    ratio, taken, new, old = (statistics.median(column) for column in zip(*pairs))
    print(f"| {op} | {ratio:.2f} | {medians[50]:.2f} to {medians[1949]:.2f} | {min(ratios):.2f} to {max(ratios):.2f}",
          f"| {len(pairs)} | {taken:.2f} | {new:,.0f} and {old:,.0f} |")
