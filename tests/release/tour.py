"""What follows the samples: the rest of the event, played only for the names that it shows."""

import json
from typing import Any

from cluster import Answer, wait_for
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
    plan = json.loads((event.cluster.work / "build/manifest.json").read_text())
    values = {
        "build": plan["build"],
        "edition": f"{plan['build']}.{plan['amendments'][-1]['id']}",
        "user": user.id,
        "packet": user.opened[0]["packet_id"],
        "order": event.do("payout show paid")["purses"][0]["orders"][0]["id"],
        "digest": manifest.json()["files"][0]["digest"],
        "approval": event.ask("deploy close --grace 1h --yes --event gala"),
    }
    bob = event.token_of("bob")
    event.names.note_routes(values, {"admin": bob, "office": bob, "edge": user.token})


def note_people(event: Event) -> None:
    """Notes the fields of an accepted invitation, and of a declined request."""

    def post(path: str, body: dict[str, str]) -> Any:
        def attempt() -> Answer | None:
            answer = event.cluster.post("a1", path, "", body, "admin")
            return answer if answer.status == 200 else None

        answer = wait_for(f"{path} succeeds", attempt).json()
        event.names.note_json(f"admin POST {path}", answer)
        return answer

    digest = event.do("person token cluster/people/cy.token")["digest"]
    post("/v1/invitations/show", {"code": event.invitation})
    accepted = post("/v1/invitations/accept", {"code": event.invitation, "token": digest})
    event.do(f"decline {accepted['approval']} --reason unknown", "bob")
    event.do("approvals", "bob")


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
    barred = event.new_user(allowance=0)

    def shake_at_allowance() -> Any:
        answer = event.cluster.post("a1", "/v1/shake", barred.token, {}).json()
        return answer if answer and "limit" in answer else None

    event.names.note_json("edge POST /v1/shake", wait_for("a shake names its limit", shake_at_allowance))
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
    event.do(f"reconcile run {BUILD} --statement statement.csv --profile input/bank.toml")
    event.names.note_keys("bank.toml", (INPUT / "bank.toml").read_text())
    event.do(f"export winners {BUILD} --out winners.csv")
    event.do(f"export statement {BUILD} --out statements")
    event.do(f"export ledger {BUILD} --out ledger.csv")
    event.do("export tax --build autumn --month 2016-02 --out tax.csv")
    event.do_with_two(f"payout resume {BUILD} --yes")
    event.do(f"payout close {BUILD} --maximum 100 --dry-run", "ada")
    event.do_with_two(f"reconcile run {BUILD} --follow")
    event.do("payout check --payee tester --yes")
    event.do_with_two("event delete --build autumn --archive autumn.hba --yes")
    event.do("event show autumn")


def catch_up(event: Event) -> None:
    """Replaces the cluster by the one that commands.txt has restored, and notes the account of its catching up."""
    event.do("dev down")
    event.cluster.env["HONGBAO_DIR"] = "restored-money"
    event.do("dev up")
    event.do(f"deploy push {BUILD}")
    # Catching up waits for the opens in the queue.
    event.do("switch set settling on --yes")
    event.do(f"money catch-up {BUILD} --dry-run", "ada")
