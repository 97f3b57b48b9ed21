"""Has beancount check a ledger, and prints the fen on all accounts of each sponsor."""

import json
import sys
from collections import Counter

from beancount import loader
from beancount.core import data

entries, errors, _ = loader.load_file(sys.argv[1])
if errors:
    sys.exit(str(errors))
sponsors = {entry.account: entry.meta.get("sponsor") for entry in entries if isinstance(entry, data.Open)}
owed: Counter[str] = Counter()
for transaction in data.filter_txns(entries):
    for posting in transaction.postings:
        if sponsor := sponsors[posting.account]:
            owed[sponsor] -= int(posting.units.number * 100)
print(json.dumps(owed))
