#!/usr/bin/env python3
"""Checks a build of hongbao without hongbao: the planner's signature, every packet, and every order to the fen.

    python3 docs/audit/check_build.py BUILD

Needs Python 3.8 and the package `cryptography`, and the build's secret keys/build.key: run it where the build was made.
The formats are described in README.md beside this file.
"""

import csv
import json
import struct
import sys
from collections import Counter
from decimal import Decimal
from functools import partial
from pathlib import Path

from cryptography.exceptions import InvalidSignature, InvalidTag
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

HEADER = struct.Struct(">8sHHIQ16sHHII12x")
RECORD_LEN = 26
TAG_LEN = 12


def read_key(path, kind):
    """Returns the key in a key file: one line of format, kind, hex digits and a check."""
    format_id, found, digits, _check = path.read_text().split()
    if (format_id, found) != ("hongbao-key-1", kind):
        sys.exit(f"{path}: expected a key of kind {kind}")
    return bytes.fromhex(digits)


def read_manifest(build):
    """Returns the manifest after its signature was verified."""
    document = (build / "manifest.json").read_bytes()
    signature = bytes.fromhex((build / "manifest.json.sig").read_text().strip())
    key = Ed25519PublicKey.from_public_bytes(read_key(build / "keys/sign.pub", "verify"))
    try:
        key.verify(signature, b"hongbao/manifest\0" + document)
    except InvalidSignature:
        sys.exit("manifest.json is not signed by keys/sign.pub")
    return json.loads(document)


def derive(secret, salt, info):
    return HKDF(SHA256(), 32, salt=salt, info=info).derive(secret)


def open_record(record, position, build_id, data_key):
    """Returns a packet's serial number, batch and amount in fen."""
    key_id, batch = struct.unpack(">HH", record[:4])
    nonce = build_id[:4] + record[2:10]
    # The class AESGCM wants tags of 16 bytes; this one takes ours.
    mode = modes.GCM(nonce, record[-TAG_LEN:], min_tag_length=TAG_LEN)
    cipher = Cipher(algorithms.AES(data_key(key_id)), mode).decryptor()
    cipher.authenticate_additional_data(b"hb/rec" + struct.pack(">HII", *position))
    secret = cipher.update(record[10:14]) + cipher.finalize()
    return record[4:10], batch, int.from_bytes(secret[:3], "big")


def carried_ranges(manifest, number):
    """Returns the indices of a file whose money amendments have minted again for later slots."""
    parts = [part for amendment in manifest.get("amendments", []) for part in amendment["carried"]]
    return [range(it["from"], it["to"]) for part in parts if part["file"] == number for it in part["ranges"]]


def read_files(build, manifest):
    """Opens every record; returns the packets and fen that can be handed out, by batch."""
    build_id = bytes.fromhex(manifest["build"])
    secret = read_key(build / "keys/build.key", "build")
    keys, serials, packets, fen = {}, set(), Counter(), Counter()

    def data_key(amendment, key_id):
        if (amendment, key_id) not in keys:
            source = derive(secret, bytes.fromhex(amendment), b"hongbao/amendment/v1") if amendment else secret
            keys[amendment, key_id] = derive(source, build_id, b"hongbao/record/v1" + struct.pack(">H", key_id))
        return keys[amendment, key_id]

    for file in manifest["files"]:
        number, amendment = file["entry"]["no"], file["entry"].get("amendment")
        suffix = f"-{amendment}" if amendment else ""
        content = (build / f"files/{number:06}{suffix}.hbt").read_bytes()
        key_of = partial(data_key, amendment)
        carried = carried_ranges(manifest, number)
        magic, version, record_len, _, _, of_build, slot, _, _, count = HEADER.unpack_from(content)
        if (magic, version, record_len, of_build) != (b"HBTICKET", 2, RECORD_LEN, build_id):
            sys.exit(f"file {number} is not a ticket file of this build")
        if count != file["entry"]["count"]:
            sys.exit(f"file {number} holds {count} records, the manifest says {file['entry']['count']}")
        for at in range(count):
            record = content[HEADER.size + at * RECORD_LEN:HEADER.size + (at + 1) * RECORD_LEN]
            try:
                serial, batch, amount = open_record(record, (slot, number, at), build_id, key_of)
            except InvalidTag:
                sys.exit(f"file {number}, record {at}: not genuine")
            if serial in serials:
                sys.exit("some packets are there twice")
            serials.add(serial)
            if not any(at in indices for indices in carried):
                packets[batch] += 1
                fen[batch] += amount
    return packets, fen


def planned_by_batch(manifest):
    """Returns the packets and fen that the manifest lists for its files, less those that were carried over."""
    carried = [part for amendment in manifest["amendments"] for part in amendment["carried"]]
    planned = {}
    for sign, parts in ((1, manifest["files"]), (-1, carried)):
        for entry in (entry for part in parts for entry in part["batches"]):
            count, fen = planned.get(entry["batch"], (0, 0))
            planned[entry["batch"]] = (count + sign * entry["count"], fen + sign * entry["amount_fen"])
    return planned


def check_amended(found, planned, funded, ordered):
    """Checks that the files hold what the manifest says, and that no batch hands out more than was funded."""
    for batch in sorted(found.keys() | planned.keys() | funded.keys() | ordered.keys()):
        in_files, in_plan, paid, in_budget = (it.get(batch, (0, 0)) for it in (found, planned, funded, ordered))
        is_funded = all(count <= paid[0] and fen <= paid[1] for count, fen in (in_files, in_budget))
        # A batch that has left the budget keeps the packets of the slots that had begun.
        is_ordered = batch not in ordered or (in_files[0] <= in_budget[0] and in_files[1] <= in_budget[1])
        if in_files != in_plan or not is_funded or not is_ordered:
            sys.exit(f"batch {batch}: packets and fen in files {in_files}, in the manifest {in_plan}, "
                     f"in the budget {in_budget}, funded {paid}")
        if batch in ordered and in_files != in_budget:
            print(f"batch {batch}: {yuan(in_budget[1] - in_files[1])} yuan of its budget are in no packet")


def check_original(found, funded, ordered):
    """Checks that files, manifest and budget agree in every batch."""
    for batch in sorted(found.keys() | funded.keys() | ordered.keys()):
        in_files = found.get(batch, (0, 0))
        if not in_files == funded.get(batch) == ordered.get(batch):
            sys.exit(f"batch {batch}: packets and fen in files {in_files}, in the manifest {funded.get(batch)}, "
                     f"in the budget {ordered.get(batch)}")


def yuan(fen):
    return f"{fen // 100}.{fen % 100:02}"


def main():
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    build = Path(sys.argv[1])
    manifest = read_manifest(build)
    packets, fen = read_files(build, manifest)
    found = {batch: (packets[batch], fen[batch]) for batch in packets}
    funded = {entry["batch"]: (entry["count"], entry["amount_fen"]) for entry in manifest["batches"]}
    with open(build / "budget.csv", encoding="utf-8-sig", newline="") as file:
        rows = csv.DictReader(file, skipinitialspace=True)
        ordered = {int(row["batch_id"]): (int(row["count"]), int(Decimal(row["total_yuan"]) * 100)) for row in rows}
    verdict = f"{sum(packets.values())} packets worth {yuan(sum(fen.values()))} yuan: signed, genuine, as ordered"
    if amendments := manifest.get("amendments"):
        check_amended(found, planned_by_batch(manifest), funded, ordered)
        total = sum(amount for _, amount in funded.values())
        verdict += f"\n{len(amendments)} amendments; {yuan(total)} yuan funded"
    else:
        check_original(found, funded, ordered)
    print(verdict)


if __name__ == "__main__":
    main()
