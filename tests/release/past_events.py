"""The two events that precede `gala` in the samples' cluster."""

import re

from event import ISSUE_AT_ONCE, Event, User


def release(event: Event, name: str) -> dict[str, User]:
    """Begins an event, and releases the packets of two winners."""
    script = (event.cluster.work / "input/script.toml").read_text().replace('"gala"', f'"{name}"')
    (event.cluster.work / f"{name}.toml").write_text(script)
    event.do(f"plan build --budget input/budget.csv --script {name}.toml --scheme A --out {name}")
    event.deploy(name)
    event.do(f"deploy activate --build {name} --start-in 1 --slot 7200 --yes")
    event.do(ISSUE_AT_ONCE)
    users = event.past_users[name] = {"numbered": event.winner(), "named": event.winner(f"{name}-guest")}
    event.wait_for_books(len(users), name)
    event.do(f"reconcile run --build {name} --release")
    return users


def play_autumn(event: Event) -> None:
    """Plays an event that is paid into the wallet, refunded and archived."""
    for user in release(event, "autumn").values():
        event.wait_for_order(user, "paid")
    event.do("deploy close --build autumn --grace 0 --yes")
    event.do("refund run --build autumn --yes")
    event.do("event archive --build autumn --out autumn.hba")


def play_winter(event: Event) -> None:
    """Plays an event whose orders are exported, and of which a ticket can still be opened."""
    users = release(event, "winter")
    late = users["late"] = event.new_user()
    late.unopened = event.win_at("a1", late, 1)
    event.do("payout export --build winter --out orders.csv --yes")
    # Without results this changes nothing, and shows the names.
    event.do("payout import orders.csv --build winter --yes")
    event.do("deploy close --build winter --grace 10h --yes")


def paying_by_file(settings: str) -> str:
    """Returns a cluster.toml with the back end `file`, and so without payers."""
    settings = re.sub(r"\[payout\]\n(.+\n)+", '[payout]\nbackend = "file"\n', settings)
    return re.sub(r',\s*"payer"', "", settings)


def play(event: Event) -> None:
    """Plays both events. Afterwards the cluster pays into its wallet again, and needs two treasurers."""
    settings = (event.cluster.dir / "cluster.toml").read_text()
    play_autumn(event)
    event.restart(paying_by_file(settings))
    play_winter(event)
    event.add_people()
    event.restart(settings.replace("treasurers = 1", "treasurers = 2"))
