#!/usr/bin/env python3
"""Measures a release build with TLS and without, in turn; see tls.md.

Usage: beside_plain.py HONGBAO PAIRS. Needs the ports 7000 to 7130.
"""
import collections, json, random, signal, statistics, subprocess, sys, tempfile

PROGRAM, PAIRS = sys.argv[1], int(sys.argv[2])
found = collections.defaultdict(list)


def run(*words):
    ran = subprocess.run([PROGRAM, *map(str, words), "-o", "json"], capture_output=True, text=True)
    assert ran.returncode == 0, (words, ran.stderr)
    return json.loads(ran.stdout)


def compare(pairs, measure):
    """`measure(is_plain)` returns rates by their names. Each side is first in half of the pairs."""
    for pair in range(pairs):
        rates = {is_plain: measure(is_plain) for is_plain in (pair % 2 == 0, pair % 2 == 1)}
        for name, plain in rates[True].items():
            found[name].append((rates[False][name] / plain, rates[False][name], plain))
            print(name, *(f"{figure:.2f}" for figure in found[name][-1]), file=sys.stderr)


def rate(*words):
    told = run("bench", *words, "--seconds", 1)
    assert told["errors"] == 0, told
    return told["ops_per_second"]


# So that the nodes are ended, too.
signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
with tempfile.TemporaryDirectory() as work:
    place = lambda is_plain: ("--dir", f"{work}/{is_plain}")
    try:
        run("dev", "up", *place(False))
        run("dev", "up", *place(True), "--insecure", "--base-port", 7100)
        for op in ("put", "get"):
            compare(2 * PAIRS, lambda is_plain: {op: rate("kv", "--op", op, "--clients", 64, *place(is_plain))})
        compare(2 * PAIRS, lambda is_plain: {"enqueue": rate("queue", *place(is_plain))})
    finally:
        for is_plain in (False, True):
            subprocess.run([PROGRAM, "dev", "down", *place(is_plain)], capture_output=True)


def capacity(is_plain):
    told = run("bench", "capacity", "--seconds", 2, *["--insecure"] * is_plain)
    return {name: told[name]["ops_per_second"] for name in ("shakes", "opens", "connections")}


compare(PAIRS, capacity)
for name, pairs in found.items():
    ratios = [pair[0] for pair in pairs]
    medians = sorted(statistics.median(random.choices(ratios, k=len(ratios))) for _ in range(2000))
    ratio, secured, plain = (statistics.median(column) for column in zip(*pairs))
    print(f"| {name} | {ratio:.2f} | {medians[50]:.2f} to {medians[1949]:.2f} | {min(ratios):.2f} to {max(ratios):.2f}",
          f"| {len(pairs)} | {secured:,.0f} and {plain:,.0f} |")
