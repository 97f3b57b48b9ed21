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


def read_files(build, manifest):
    """Opens every record; returns packets and fen by batch."""
    build_id = bytes.fromhex(manifest["build"])
    secret = read_key(build / "keys/build.key", "build")
    keys, serials, packets, fen = {}, set(), Counter(), Counter()

    def data_key(key_id):
        if key_id not in keys:
            info = b"hongbao/record/v1" + struct.pack(">H", key_id)
            keys[key_id] = HKDF(SHA256(), 32, salt=build_id, info=info).derive(secret)
        return keys[key_id]

    for number, file in enumerate(manifest["files"]):
        content = (build / f"files/{number:06}.hbt").read_bytes()
        magic, version, record_len, _, _, of_build, slot, _, _, count = HEADER.unpack_from(content)
        if (magic, version, record_len, of_build) != (b"HBTICKET", 2, RECORD_LEN, build_id):
            sys.exit(f"file {number} is not a ticket file of this build")
        if count != file["entry"]["count"]:
            sys.exit(f"file {number} holds {count} records, the manifest says {file['entry']['count']}")
        for at in range(count):
            record = content[HEADER.size + at * RECORD_LEN:HEADER.size + (at + 1) * RECORD_LEN]
            try:
                serial, batch, amount = open_record(record, (slot, number, at), build_id, data_key)
            except InvalidTag:
                sys.exit(f"file {number}, record {at}: not genuine")
            serials.add(serial)
            packets[batch] += 1
            fen[batch] += amount
    if len(serials) != sum(packets.values()):
        sys.exit("some packets are there twice")
    return packets, fen


def main():
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    build = Path(sys.argv[1])
    manifest = read_manifest(build)
    packets, fen = read_files(build, manifest)
    planned = {entry["batch"]: (entry["count"], entry["amount_fen"]) for entry in manifest["batches"]}
    with open(build / "budget.csv", encoding="utf-8-sig", newline="") as file:
        rows = csv.DictReader(file, skipinitialspace=True)
        ordered = {int(row["batch_id"]): (int(row["count"]), int(Decimal(row["total_yuan"]) * 100)) for row in rows}
    for batch in sorted(planned.keys() | ordered.keys() | packets.keys()):
        found = (packets[batch], fen[batch])
        if not found == planned.get(batch) == ordered.get(batch):
            sys.exit(f"batch {batch}: packets and fen in files {found}, in the manifest {planned.get(batch)}, "
                     f"in the budget {ordered.get(batch)}")
    total = sum(fen.values())
    print(f"{sum(packets.values())} packets worth {total // 100}.{total % 100:02} yuan: signed, genuine, as ordered")


if __name__ == "__main__":
    main()
