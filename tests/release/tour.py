"""What follows the samples: the rest of the event, played only for the names that it shows."""

import json
from typing import Any

from cluster import wait_for
from event import BUILD, CLOSE, Event
from names import INPUT


def look_around(event: Event) -> None:
    """Notes the names that a cluster in mid-event shows."""
    user = event.users["at_limit"]
    for line in (INPUT / "commands.txt").read_text().splitlines():
        if not line.startswith("#"):
            event.do(line.format(user=user.id, token=user.token, packet=user.opened[0]["packet_id"]), "ada")
    event.names.note_settings()
    manifest = event.cluster.call(
        event.cluster.url("a1", "edge") + "/v1/resources/manifest", (), user.token
    )
    values = {
        "build": json.loads((event.cluster.work / "build/manifest.json").read_text())["build"],
        "user": user.id,
        "packet": user.opened[0]["packet_id"],
        "digest": manifest.json()["files"][0]["digest"],
        "approval": event.ask("deploy close --grace 1h --yes --event gala"),
    }
    event.names.note_routes(values, {"admin": event.token_of("bob"), "edge": user.token})


def note_edge(event: Event) -> None:
    """Notes the fields of a list with a packet that waits to be opened, and of shakes that win none."""
    token = event.users["lost_answer"].token

    def list_with_packet() -> Any:
        answer = event.cluster.call(event.cluster.url("a1", "edge") + "/v1/packets", (), token).json()
        return answer if answer and "won" in answer else None

    def note_shake(outcome: str) -> None:
        def shake() -> Any:
            answer = event.cluster.post("b1", "/v1/shake", token, {}).json()
            return answer if answer and answer.get("outcome") == outcome else None

        event.names.note_json("edge POST /v1/shake", wait_for(f"a shake is {outcome}", shake))

    event.names.note_json("edge GET /v1/packets", wait_for("a list shows what was won", list_with_packet))
    event.do("sponsor stop 1003 --yes")
    event.do("sponsor list")
    event.do("sponsor resume 1003 --yes")
    event.do("rules set switch.packets=off user_interval_ms=60000 --yes")
    note_shake("throttled")
    event.do("slot skip early --yes")
    note_shake("closed")


def finish(event: Event) -> None:
    """Ends the event and deletes `autumn`, for the names that only the last commands show."""
    event.do("switch set settling on --yes", "ada")
    event.wait_for_books(event.count("credited", "pending", "queued"))
    event.do_with_two(CLOSE)
    credit = f"reconcile run {BUILD} --credit"
    # An approval to credit may hold for more than one command.
    if event.cluster.attempt(credit, "ada").returncode != 0:
        event.do_with_two(credit)
    event.do_with_two(f"refund run {BUILD} --yes")
    event.do(f"reconcile run {BUILD} --statement statement.csv")
    event.do(f"export winners {BUILD} --out winners.csv")
    event.do(f"export statement {BUILD} --out statements")
    event.do(f"export ledger {BUILD} --out ledger.csv")
    event.do_with_two(f"payout resume {BUILD} --yes")
    event.do_with_two(f"reconcile run {BUILD} --follow")
    event.do("payout check --payee tester --yes")
    # The first archive followed the close at once, and records of the event may have changed since.
    event.do("event archive --build autumn --out autumn.hba")
    event.do_with_two("event delete --build autumn --archive autumn.hba --yes")
    event.do("event show autumn")
