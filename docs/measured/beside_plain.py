#!/usr/bin/env python3
"""Measures a release build with TLS and without, in turn; see tls.md.

Usage: beside_plain.py HONGBAO PAIRS [store] [shake] [capacity]. Needs the ports 7000 to 7130.
"""
import collections, json, random, signal, statistics, subprocess, sys, tempfile, time
from pathlib import Path

PROGRAM, PAIRS, PARTS = sys.argv[1], int(sys.argv[2]), sys.argv[3:] or ["store", "shake", "capacity"]
found = collections.defaultdict(list)
PACKETS = 100_000 * PAIRS
BUDGET = f"""batch_id,merchant_id,merchant_name,account,kind,count,total_yuan,min_yuan,max_yuan,split,tiers,funded_on
1,1001,Aurora Soda,ESC-1001-L,logo,{PACKETS},{PACKETS // 100}.00,0.01,0.01,fixed,,2016-01-25
"""
SCRIPT = """event = { id = "beside", name = "Beside", timezone = "Asia/Shanghai", claims_per_user = 2000000 }
seal = { key_budget_yuan = "250000.00" }
slot = [{ id = "only", start = "2016-02-07T20:00:00", end = "2016-02-07T21:00:00" }]
scheme = [{ id = "A", share = { logo = { only = 100 } } }]
"""


def run(*words):
    ran = subprocess.run([PROGRAM, *map(str, words), "-o", "json"], capture_output=True, text=True)
    assert ran.returncode == 0, (words, ran.stderr)
    return json.loads(ran.stdout)


def compare(measure):
    """`measure(is_plain)` returns rates by their names. Each side is first in half of the pairs."""
    for pair in range(PAIRS):
        rates = {is_plain: measure(is_plain) for is_plain in (pair % 2 == 0, pair % 2 == 1)}
        for name, plain in rates[True].items():
            found[name].append((rates[False][name] / plain, rates[False][name], plain))
            print(name, *(f"{figure:.2f}" for figure in found[name][-1]), file=sys.stderr)


def rate(*words):
    told = run("bench", *words, "--seconds", 1)
    # They do not count towards the rate.
    if told["errors"]:
        print(words, told["errors"], "errors, the first:", told["first_error"][-60:], file=sys.stderr)
    return told["ops_per_second"]


def begin(work, places):
    """Starts a slot at each cluster whose packets are all released within its first hundredth."""
    Path(work, "budget.csv").write_text(BUDGET)
    Path(work, "script.toml").write_text(SCRIPT)
    for place in places:
        build, inputs = f"{place[1]}.build", ("--budget", f"{work}/budget.csv", "--script", f"{work}/script.toml")
        run("plan", "build", *inputs, "--scheme", "A", "--out", build)
        for step in (["keys"], ["push"], ["activate", "--start-in", 1, "--slot", 600, "--yes"]):
            run("deploy", *step, "--build", build, *place)
        run("rules", "set", "finish_percent=1", "pace_percent=10000", "quota_per_s=1000000000", "user_interval_ms=0", "--yes", *place)
    time.sleep(8)


def capacity(is_plain):
    told = run("bench", "capacity", "--seconds", 4, *["--insecure"] * is_plain)
    return {name: told[name]["ops_per_second"] for name in ("shakes", "opens", "connections")}


# So that the nodes are ended, too.
signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
for part in PARTS:
    if part == "capacity":
        compare(capacity)
        continue
    with tempfile.TemporaryDirectory() as work:
        place = lambda is_plain: ("--dir", f"{work}/{is_plain}")
        try:
            run("dev", "up", *place(False))
            run("dev", "up", *place(True), "--insecure", "--base-port", 7100)
            if part == "shake":
                begin(work, [place(False), place(True)])
                compare(lambda is_plain: {"winning shakes": rate("shake", "--use-up", "beside", *place(is_plain))})
                continue
            for op in ("put", "get"):
                compare(lambda is_plain: {op: rate("kv", "--op", op, "--clients", 64, *place(is_plain))})
            compare(lambda is_plain: {"enqueue": rate("queue", *place(is_plain))})
        finally:
            for is_plain in (False, True):
                subprocess.run([PROGRAM, "dev", "down", *place(is_plain)], capture_output=True)
for name, pairs in found.items():
    ratios = [pair[0] for pair in pairs]
    medians = sorted(statistics.median(random.choices(ratios, k=len(ratios))) for _ in range(2000))
    ratio, secured, plain = (statistics.median(column) for column in zip(*pairs))
    print(f"| {name} | {ratio:.2f} | {medians[50]:.2f} to {medians[1949]:.2f} | {min(ratios):.2f} to {max(ratios):.2f}",
          f"| {len(pairs)} | {secured:,.0f} and {plain:,.0f} |")
