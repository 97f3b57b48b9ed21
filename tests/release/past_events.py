"""The two events that precede `gala` in the samples' cluster."""

import json
import re

from cluster import PATIENCE, Failure
from event import AT_ONCE, ISSUE_AT_ONCE, UNAVAILABLE, Event, User

#: The columns `listed` and `status` of an exported order that has no result.
NO_RESULT = '"new",""'


def inputs(event: Event, name: str) -> str:
    """Writes the script of an event; returns the options that name it and the budget."""
    script = (event.cluster.work / "input/script.toml").read_text().replace('"gala"', f'"{name}"')
    (event.cluster.work / f"input/{name}.toml").write_text(script)
    return f"--budget input/budget.csv --script input/{name}.toml"


def add_winners(event: Event, name: str) -> dict[str, User]:
    """Has two users open a packet of the running event."""
    event.do(ISSUE_AT_ONCE, "eve")
    event.past_users[name] = {"numbered": event.winner(), "named": event.winner(f"{name}-guest")}
    return event.past_users[name]


def play_autumn(event: Event) -> None:
    """Plays an event that is paid into the wallet, refunded and archived."""
    launch = f"event launch {inputs(event, 'autumn')} --build autumn {AT_ONCE} --follow"
    with event.following(launch, "autumn", "ada") as follower:
        for user in add_winners(event, "autumn").values():
            event.wait_for_order(user, "paid")
        event.do("event finish --build autumn --out autumn-closing --grace 0 --yes", "ada")
        output, errors = follower.communicate(timeout=PATIENCE)
        if follower.returncode != 0:
            raise Failure(f"the follower of autumn: exit code {follower.returncode}\n{errors}")
        event.names.note_output(launch, json.loads(output))
    event.do("event archive --build autumn --out autumn.hba", "ada")


def play_winter(event: Event) -> None:
    """Plays an event that is released, and whose `event finish` has closed it and waits for the grace period."""
    event.do(f"plan build {inputs(event, 'winter')} --scheme A --out winter")
    event.deploy("winter")
    event.do_with_two("deploy activate --build winter --start-in 1 --slot 7200 --yes")
    users = add_winners(event, "winter")
    event.wait_for_books(len(users), "winter")
    event.do_with_two("reconcile run --build winter --release")
    late = users["late"] = event.new_user()
    late.unopened = event.win_at("a1", late, 1)
    finish = "event finish --build winter --out winter-closing --grace 10h --yes"
    event.approvals["half_used_agenda"] = event.approve(finish)
    event.do(finish, "ada", UNAVAILABLE)


def pay_winter(event: Event) -> None:
    """Exports the orders of `winter`. The bank pays both, and then reports that the guest's payment came back."""
    work = event.cluster.work
    # These commands want the build's own back end in their cluster.toml. The nodes need no restart for that.
    settings = work / "cluster/by-file.toml"
    settings.write_text(paying_by_file((work / "cluster/cluster.toml").read_text()))
    winter = "--build winter --cluster cluster/by-file.toml --yes"
    event.do_with_two(f"payout export --out orders.csv {winter}")
    head, *orders = (work / "orders.csv").read_text().splitlines(keepends=True)
    (work / "paid.csv").write_text(head + "".join(orders).replace(NO_RESULT, '"new","paid"'))
    event.do_with_two(f"payout import paid.csv {winter}")
    returned = next(order for order in orders if "winter-guest" in order)
    (work / "returned.csv").write_text(head + returned.replace(NO_RESULT, '"new","returned"'))
    event.do_with_two(f"payout import returned.csv --correct {winter}")
    settings.unlink()


def paying_by_file(settings: str) -> str:
    """Returns a cluster.toml with the back end `file`, and so without payers."""
    settings = re.sub(r"\[payout\]\n(.+\n)+", '[payout]\nbackend = "file"\n', settings)
    return re.sub(r',\s*"payer"', "", settings)


def play(event: Event) -> None:
    """Plays both events. Afterwards the cluster pays into its wallet again, and needs two treasurers."""
    settings = (event.cluster.dir / "cluster.toml").read_text()
    event.add_people()
    play_autumn(event)
    settings = settings.replace("treasurers = 1", "treasurers = 2")
    event.restart(paying_by_file(settings))
    play_winter(event)
    event.restart(settings)
