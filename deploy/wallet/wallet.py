#!/usr/bin/env python3
"""A wallet that keeps hongbao's wallet contract (docs/apps/wallet.md), on SQLite.

Read `Ledger.send` first: it stores the order and credits the account in one transaction, so an id is paid at most
once, whatever is repeated, concurrent or killed. `Handler.do_POST` verifies the request and signs the answer.
"""

import argparse
import contextlib
import csv
import json
import re
import sqlite3
import ssl
import sys
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from standardwebhooks import Webhook, WebhookVerificationError

PATH = "/payouts"
BODY_BYTES_MAX = 16 * 1024
FEN_MAX = 2**63 - 1  # SQLite's largest integer.
PAYEE_BYTES_MAX = 128
IDLE_SECONDS_MAX = 60
# First characters with which a spreadsheet takes a cell for a formula, and the mark that prevents it.
MARKED = ("=", "+", "-", "@", "\t", "\r", "'")

SCHEMA = """
PRAGMA journal_mode = WAL;
PRAGMA synchronous = FULL;  -- An answer must not outlive its transaction in a power cut.

CREATE TABLE IF NOT EXISTS orders (
    receipt INTEGER PRIMARY KEY AUTOINCREMENT,
    id      TEXT NOT NULL UNIQUE,  -- The database itself rejects a second payment.
    payee   TEXT NOT NULL,
    fen     INTEGER NOT NULL CHECK (fen > 0),
    event   TEXT NOT NULL,
    status  TEXT NOT NULL CHECK (status IN ('paid', 'refused')),
    reason  TEXT,
    at      TEXT NOT NULL DEFAULT (strftime('%Y-%m-%dT%H:%M:%fZ'))
);
CREATE TABLE IF NOT EXISTS accounts (
    payee TEXT PRIMARY KEY,
    fen   INTEGER NOT NULL DEFAULT 0,
    state TEXT NOT NULL DEFAULT 'open' CHECK (state IN ('open', 'frozen', 'closed'))
);
-- The money from which the wallet pays. It starts with a billion yuan of play money.
CREATE TABLE IF NOT EXISTS funds (id INTEGER PRIMARY KEY CHECK (id = 1), fen INTEGER NOT NULL CHECK (fen >= 0));
INSERT OR IGNORE INTO funds VALUES (1, 100000000000);
"""

Answer = dict[str, str | int]


class Rejection(Exception):
    """A request that gets an HTTP error instead of a signed answer."""

    def __init__(self, status: HTTPStatus, reason: str) -> None:
        super().__init__(reason)
        self.status = status


@dataclass(frozen=True)
class Request:
    """The body of a request."""

    type: str
    id: str
    payee: str
    fen: int
    event: str

    @staticmethod
    def parse(body: bytes) -> "Request":
        """Parse a body whose signature has been verified. Unknown fields are ignored."""
        try:
            fields = json.loads(body)
            request = Request(fields["type"], fields["id"], fields["payee"], fields["fen"], fields["event"])
            rules = {
                "type must be payout.send or payout.ask": request.type in ("payout.send", "payout.ask"),
                "id must have 1 to 64 letters and digits": re.fullmatch(r"[A-Za-z0-9]{1,64}", request.id),
                "payee must have 1 to 128 bytes": 0 < len(request.payee.encode()) <= PAYEE_BYTES_MAX,
                "fen must be an integer of 1 or more": type(request.fen) is int and 0 < request.fen <= FEN_MAX,
                "currency must be CNY": fields["currency"] == "CNY",
                "event must be a string": isinstance(request.event, str),
            }
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            raise Rejection(HTTPStatus.BAD_REQUEST, f"the body is not in the contract: {error!r}") from error
        for rule, holds in rules.items():
            if not holds:
                raise Rejection(HTTPStatus.BAD_REQUEST, rule)
        return request

    def echo(self, status: str, **more: str) -> Answer:
        """Return an answer about an order that the wallet does not hold."""
        return {"id": self.id, "payee": self.payee, "fen": self.fen, "status": status, **more}


class Ledger:
    """Orders, accounts and funds. Replace this class with your own accounts."""

    def __init__(self, file: Path) -> None:
        self.db = sqlite3.connect(file, isolation_level=None, check_same_thread=False)
        self.db.row_factory = sqlite3.Row
        self.db.executescript(SCHEMA)
        self.lock = threading.Lock()

    @contextlib.contextmanager
    def transaction(self) -> Iterator[None]:
        """Exclude all other threads and processes, and commit on success or roll back on an exception."""
        with self.lock, self.db:
            self.db.execute("BEGIN IMMEDIATE")
            yield

    def answer(self, request: Request) -> Answer:
        """Answer a request. All that the answer reports is committed when this returns."""
        with self.transaction():
            answer = self.send(request) if request.type == "payout.send" else self.ask(request)
            account = self.db.execute("SELECT fen FROM accounts WHERE payee = ?", (answer["payee"],)).fetchone()
        return {**answer, "balance_fen": account["fen"] if account else 0}

    def ask(self, request: Request) -> Answer:
        """Report the stored order, with its stored payee and amount."""
        order = self.db.execute("SELECT * FROM orders WHERE id = ?", (request.id,)).fetchone()
        if order is None:
            return request.echo("absent")
        detail = {"receipt": str(order["receipt"])} if order["status"] == "paid" else {"reason": order["reason"]}
        return {"id": order["id"], "payee": order["payee"], "fen": order["fen"], "status": order["status"], **detail}

    def send(self, request: Request) -> Answer:
        """Pay an order, unless its id is stored."""
        stored = self.ask(request)
        if stored["status"] != "absent":
            if (stored["payee"], stored["fen"]) != (request.payee, request.fen):
                raise Rejection(HTTPStatus.UNPROCESSABLE_ENTITY, "this id has another payee or amount")
            return stored

        # Obstacles that may pass store nothing. The same id comes again later.
        if self.db.execute("SELECT fen FROM funds").fetchone()["fen"] < request.fen:
            return request.echo("paused", reason="the wallet's funds are used up")
        self.db.execute("INSERT OR IGNORE INTO accounts (payee) VALUES (?)", (request.payee,))
        state = self.db.execute("SELECT state FROM accounts WHERE payee = ?", (request.payee,)).fetchone()["state"]
        if state == "frozen":
            return request.echo("blocked", reason="the account is frozen")

        # A refusal is stored like a payment. hongbao offers the money again under a new id, so a delayed copy of
        # this request must never be paid.
        if state == "closed":
            self.store(request, "refused", "the account is closed")
        else:
            self.store(request, "paid", None)
            self.credit(request)
        return self.ask(request)

    def store(self, request: Request, status: str, reason: str | None) -> None:
        self.db.execute(
            "INSERT INTO orders (id, payee, fen, event, status, reason) VALUES (?, ?, ?, ?, ?, ?)",
            (request.id, request.payee, request.fen, request.event, status, reason),
        )

    def credit(self, request: Request) -> None:
        self.db.execute("UPDATE funds SET fen = fen - ?", (request.fen,))
        self.db.execute("UPDATE accounts SET fen = fen + ? WHERE payee = ?", (request.fen, request.payee))


class Secrets:
    """The secrets shared with the payers. There are several while one replaces another."""

    def __init__(self, file: Path) -> None:
        lines = file.read_text(encoding="utf-8-sig").split()
        if not lines or not all(line.startswith("whsec_") for line in lines):
            raise ValueError(f"{file} must hold one secret a line: echo whsec_$(openssl rand -base64 32)")
        self.keys = [Webhook(line) for line in lines]

    def verify(self, headers: dict[str, str], body: bytes) -> None:
        """Check the signature, and that the timestamp is within five minutes of now."""
        for key in self.keys:
            with contextlib.suppress(WebhookVerificationError):
                key.verify(body, headers, json_parse=False)
                return
        raise Rejection(HTTPStatus.UNAUTHORIZED, "the signature is wrong, or the timestamp is not current")

    def sign(self, headers: dict[str, str], body: bytes) -> str:
        """Sign an answer with the id and the timestamp of its request."""
        timestamp = datetime.fromtimestamp(float(headers["webhook-timestamp"]), UTC)
        return " ".join(key.sign(headers["webhook-id"], timestamp, body) for key in self.keys)


class Server(ThreadingHTTPServer):
    """A server with a thread for each connection. A payer opens up to 128 at once."""

    request_queue_size = 512
    ledger: Ledger
    secrets: Secrets


class Handler(BaseHTTPRequestHandler):
    """The requests of one connection."""

    server: Server
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    timeout = IDLE_SECONDS_MAX

    def do_POST(self) -> None:
        headers = {name.lower(): value for name, value in self.headers.items()}
        try:
            body = self.read_body()
            self.server.secrets.verify(headers, body)
            answer = json.dumps(self.server.ledger.answer(Request.parse(body))).encode()
        except Rejection as rejection:
            self.log_error("%d: %s", rejection.status, rejection)
            self.respond(rejection.status, str(rejection).encode(), {"content-type": "text/plain; charset=utf-8"})
        except sqlite3.Error as error:
            # Never "refused": hongbao takes any HTTP error for an unknown outcome, and asks again.
            self.log_error("the database failed: %s", error)
            self.respond(HTTPStatus.SERVICE_UNAVAILABLE, b"", {})
        else:
            signature = self.server.secrets.sign(headers, answer)
            self.respond(HTTPStatus.OK, answer, {"content-type": "application/json", "webhook-signature": signature})

    def read_body(self) -> bytes:
        length = self.headers.get("content-length", "")
        if not re.fullmatch(r"[0-9]{1,9}", length) or int(length) > BODY_BYTES_MAX:
            self.close_connection = True
            raise Rejection(HTTPStatus.BAD_REQUEST, f"content-length must be at most {BODY_BYTES_MAX}")
        body = self.rfile.read(int(length))
        if self.path != PATH:
            raise Rejection(HTTPStatus.NOT_FOUND, f"the wallet is at {PATH}")
        return body

    def respond(self, status: HTTPStatus, body: bytes, headers: dict[str, str]) -> None:
        self.send_response_only(status)
        for name, value in {**headers, "cache-control": "no-store", "content-length": str(len(body))}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


def serve(options: argparse.Namespace) -> None:
    """Answer the payers until interrupted."""
    secrets = Secrets(options.secret_file)
    with Server((options.host, options.port), Handler) as server:
        server.secrets = secrets
        server.ledger = Ledger(options.database)
        if options.certificate:
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            tls.load_cert_chain(options.certificate, options.key)
            # The handshake runs on the connection's own thread, so that a silent caller delays nobody.
            server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        scheme = "https" if options.certificate else "http"
        print(f"the wallet serves at {scheme}://{options.host}:{server.server_port}{PATH}", file=sys.stderr)
        with contextlib.suppress(KeyboardInterrupt):
            server.serve_forever()


def balances(options: argparse.Namespace) -> None:
    """Print each payee's fen as JSON."""
    accounts = Ledger(options.database).db.execute("SELECT payee, fen FROM accounts WHERE fen > 0 ORDER BY payee")
    print(json.dumps({payee: fen for payee, fen in accounts}, indent=2))


def statement(options: argparse.Namespace) -> None:
    """Print all payments as CSV, for `hongbao reconcile run --statement`."""
    query = "SELECT id, payee, fen, at FROM orders WHERE status = 'paid' ORDER BY receipt"
    with open(sys.stdout.fileno(), "w", encoding="utf-8", newline="", closefd=False) as output:
        writer = csv.writer(output)
        writer.writerow(["order_id", "payee", "fen", "paid_at"])
        for order_id, payee, fen, paid_at in Ledger(options.database).db.execute(query):
            writer.writerow([order_id, f"'{payee}" if payee.startswith(MARKED) else payee, fen, paid_at])


def main() -> None:
    parser = argparse.ArgumentParser(description="A sample wallet that keeps hongbao's wallet contract.")
    commands = parser.add_subparsers(required=True)
    for run in (serve, balances, statement):
        command = commands.add_parser(run.__name__, help=run.__doc__)
        command.set_defaults(run=run)
        command.add_argument("--database", type=Path, default="wallet.db", help="SQLite file (default: %(default)s)")
        if run is serve:
            command.add_argument("--secret-file", type=Path, required=True, help="file with one whsec_ secret a line")
            command.add_argument("--host", default="127.0.0.1", help="address to listen at (default: %(default)s)")
            command.add_argument("--port", type=int, default=8700, help="port to listen at (default: %(default)s)")
            command.add_argument("--certificate", type=Path, help="certificate chain in PEM; turns on TLS")
            command.add_argument("--key", type=Path, help="its private key in PEM, if that is a file of its own")
    options = parser.parse_args()
    if options.run is not serve and not options.database.exists():
        parser.error(f"{options.database} does not exist: name the wallet's file with --database")
    if options.run is serve and options.key and not options.certificate:
        parser.error("--key needs --certificate")
    try:
        options.run(options)
    except (OSError, ValueError, sqlite3.Error) as error:
        sys.exit(f"wallet: {error}")


if __name__ == "__main__":
    main()
