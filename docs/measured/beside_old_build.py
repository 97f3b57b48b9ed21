#!/usr/bin/env python3
"""Measures today's release build beside that of commit 2656e7c0; see callers.md and tls.md.

Usage: beside_old_build.py OLD NEW CLUSTERS [settle|edge]. Needs curl, and the ports 7000 to 7130.
"""
import collections, json, random, re, select, signal, socket, statistics, subprocess, sys, tempfile, time
from pathlib import Path

PAIRS, SLOT_S = {"put": 4, "get": 8, "enqueue": 4, "shake": 4, "open": 4}, 200
if sys.argv[4:] == ["settle"]:
    PAIRS, SLOT_S = {"settle": 2}, 600
if sys.argv[4:] == ["edge"]:
    PAIRS = {"shake": 4, "open": 4}
USERS, TICKETS_EACH, PACKETS = 200, 150, 1_200_000
BUDGET = f"""batch_id,merchant_id,merchant_name,account,kind,count,total_yuan,min_yuan,max_yuan,split,tiers,funded_on
1,1001,Aurora Soda,ESC-1001-L,logo,{PACKETS},{PACKETS // 100}.00,0.01,0.01,fixed,,2016-01-25
"""
SCRIPT = """event = { id = "beside", name = "Beside", timezone = "Asia/Shanghai", claims_per_user = 2000000 }
seal = { key_budget_yuan = "250000.00" }
slot = [{ id = "only", start = "2016-02-07T20:00:00", end = "2016-02-07T21:00:00" }]
scheme = [{ id = "A", share = { logo = { only = 100 } } }]
"""
HISTORY, TICKET = (re.compile(b'"%s":"[^"]*"' % name) for name in (b"history", b"ticket"))


def run(*words):
    ran = subprocess.run([*map(str, words)], capture_output=True, text=True, errors="replace")
    assert ran.returncode == 0, (words, ran.stderr)
    return ran.stdout


class Side:
    def __init__(self, program, work, is_old):
        self.program, self.work, self.is_old, self.build = program, work, is_old, work / "build"
        work.mkdir()
        for name, text in (("budget.csv", BUDGET), ("script.toml", SCRIPT)):
            (work / name).write_text(text)
        inputs = ("--budget", work / "budget.csv", "--script", work / "script.toml", "--scheme", "A")
        run(program, "plan", "build", *inputs, "--out", self.build)
        more = () if is_old else ("--insecure", "--base-port", 7100)
        self.nodes = json.loads(self.cli("dev", "up", *more, "-o", "json"))["nodes"]

    def cli(self, *words):
        return run(self.program, *words, "--dir", self.work / "cluster")

    def call(self, method, message):
        """Makes a gRPC call at the peers port of the node that takes it, and returns the answer."""
        (self.work / "call").write_bytes(bytes([0, 0, 0, 0, len(message)]) + message)
        curl = ("curl", "-sD-", "--noproxy", "*", "--http2-prior-knowledge", "-H", "content-type: application/grpc")
        files = ("--data-binary", f"@{self.work}/call", "-o", self.work / "answer")
        urls = (f"http://{node['peers']}/hongbao.{method}" for node in self.nodes)
        assert any("grpc-status: 0" in run(*curl, *files, url) for url in urls), f"no node of {self.program} answers"
        return (self.work / "answer").read_bytes()[5:]

    def queue(self):
        """Returns the messages that were accepted, and those that were acked. The old build has no command for it."""
        counts = collections.Counter()
        for partition in (0, 1):
            varints = re.findall(b"[\x80-\xff]*[\x00-\x7f]", self.call("queue.v1.Queue/Stats", bytes([8, partition])))
            numbers = [sum((byte & 127) << 7 * at for at, byte in enumerate(varint)) for varint in varints]
            counts.update({tag >> 3: count for tag, count in zip(numbers[::2], numbers[1::2])})
        return counts[7 if self.is_old else 6], counts[5]

    def set_settling(self, is_on):
        if not self.is_old:
            return self.cli("switch", "set", "settling", "on" if is_on else "off", "--yes")
        for partition in (0, 1):
            self.call("queue.v1.Queue/Pause", bytes([8, partition, 16, not is_on]))

    def until_settled(self):
        """Waits for an empty queue, and checks that it has had each opened packet once."""
        for _ in range(1200):
            accepted, acked = self.queue()
            if acked == accepted:
                assert accepted - self.enqueued == self.opened, (accepted, self.enqueued, self.opened)
                return
            time.sleep(0.1)
        raise TimeoutError(f"{acked} of {accepted} are settled")

    def settle(self):
        """Measures as `measure` does how a full queue is settled, with nothing else to do."""
        self.set_settling(False)
        time.sleep(1)
        count, _ = self.open(self.win(TICKETS_EACH, 60)[0], 60)
        assert count == USERS * TICKETS_EACH, f"only {count} packets were opened"
        before, began = self.ticks(), time.monotonic()
        self.set_settling(True)
        self.until_settled()
        return count / (time.monotonic() - began), (self.ticks() - before) / count

    def begin(self):
        """Starts a slot whose packets are all released within its first hundredth."""
        for step in ("keys", "push"):
            self.cli("deploy", step, "--build", self.build)
        yes = () if self.is_old else ("--yes",)
        self.cli("deploy", "activate", "--build", self.build, "--start-in", 1, "--slot", SLOT_S, *yes)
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
        self.histories, self.opened = [b"{}"] * USERS, 0
        self.enqueued = self.queue()[0]

    def crowd(self, call, seconds, body_after):
        """Has each user send one request after another. `body_after(user, answer)` is the next body, or None for no
        more. Returns the seconds that it took."""
        host, port = self.nodes[0]["edge"].split(":")
        head = f"POST /v1/{call} HTTP/1.1\r\nhost: x\r\nauthorization: Bearer %s\r\ncontent-length: %%d\r\n\r\n%%s"
        links = [(socket.create_connection((host, int(port))), (head % token).encode()) for token in self.tokens]
        users, waiting = {link.fileno(): user for user, (link, _) in enumerate(links)}, USERS
        with select.epoll() as ready:
            for link, _ in links:
                ready.register(link, select.EPOLLIN)
            began, answers = time.monotonic(), [(user, b"") for user in range(USERS)]
            while True:
                is_over = began + seconds < time.monotonic()
                for user, answer in answers:
                    body, (link, request) = body_after(user, answer), links[user]
                    if body is None or is_over:
                        waiting -= 1
                    else:
                        link.send(request % (len(body), body))
                if not waiting:
                    return time.monotonic() - began
                answers = [(users[number], links[users[number]][0].recv(4096)) for number, _ in ready.poll(20)]
                assert answers and all(answer.endswith(b"}") for _, answer in answers), answers

    def win(self, each, seconds):
        """Returns each user's tickets, and the seconds. Without the history today's build repeats the last ticket."""
        won = [[] for _ in range(USERS)]

        def body_after(user, answer):
            if ticket := TICKET.search(answer):
                won[user].append(ticket[0])
                self.histories[user] = b"{%s}" % HISTORY.search(answer)[0]
            return self.histories[user] if len(won[user]) < each else None

        took = self.crowd("shake", seconds, body_after)
        assert all(len(set(tickets)) == len(tickets) for tickets in won), "a ticket came twice"
        return won, took

    def open(self, won, seconds):
        """Returns how many of these tickets were opened, and the seconds."""
        before = sum(map(len, won))

        def body_after(user, answer):
            if b"amount" in answer:
                won[user].pop()
            return b"{%s}" % won[user][-1] if won[user] else None

        took = self.crowd("open", seconds, body_after)
        count = before - sum(map(len, won))
        self.opened += count
        return count, took

    def ticks(self):
        stats = (Path(f"/proc/{node['pid']}/stat").read_text().split() for node in self.nodes)
        return sum(int(stat[13]) + int(stat[14]) for stat in stats)

    def measure(self, op):
        """Returns operations a second, and the servers' processor time for each."""
        if op == "settle":
            return self.settle()
        if op == "shake":
            before = self.ticks()
            won, took = self.win(PACKETS, 1)
            count = sum(map(len, won))
            rate = count / took
        elif op == "open":
            won, _ = self.win(TICKETS_EACH, 60)
            before = self.ticks()
            count, took = self.open(won, 1)
            rate = count / took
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
            self.until_settled()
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
                    if op == "shake" and "put" in PAIRS and cluster % 6:
                        break
                    for side in sides:
                        side.begin()
                    time.sleep(1 + SLOT_S / 100)
                for pair in range(pairs):
                    # Each side is first in half of the pairs.
                    order = -1 if pair % 2 else 1
                    old, new = [side.measure(op) for side in sides[::order]][::order]
                    found[op].append((new[0] / old[0], new[1] / old[1], new[0], old[0]))
                    print(op, *(f"{figure:.2f}" for figure in found[op][-1]), file=sys.stderr)
        finally:
            for side in sides:
                side.cli("dev", "down")
for op, pairs in found.items():
    ratios = [pair[0] for pair in pairs]
    medians = sorted(statistics.median(random.choices(ratios, k=len(ratios))) for _ in range(2000))
    ratio, taken, new, old = (statistics.median(column) for column in zip(*pairs))
    print(f"| {op} | {ratio:.2f} | {medians[50]:.2f} to {medians[1949]:.2f} | {min(ratios):.2f} to {max(ratios):.2f}",
          f"| {len(pairs)} | {taken:.2f} | {new:,.0f} and {old:,.0f} |")
