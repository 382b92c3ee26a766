"""`votequorum-ipc setexpected N`: sets how many votes the whole cluster expects."""

from __future__ import annotations

import click

from .._util.printing import pluralize
from ..errors import InvalidParam
from ..votequorum import Votequorum
from .common import MOST_VOTES, done, on_votequorum, options, run_without_loop, timeout_option


@click.command("setexpected")
@click.argument("expected_votes", metavar="N", type=click.IntRange(1, MOST_VOTES))
@timeout_option
@options
def command(expected_votes: int, timeout: float, as_json: bool, address: str | None) -> None:
    """Set the cluster's expected votes to N.

    corosync refuses if N is below the votes present, or if the cluster would lose quorum.
    """

    async def set_expected(votequorum: Votequorum) -> None:
        try:
            await votequorum.setexpected(expected_votes)
        except InvalidParam:
            present = (await votequorum.getinfo()).total_votes
            raise InvalidParam(_reason(expected_votes, present)) from None

    run_without_loop(on_votequorum(address, set_expected), as_json=as_json, timeout=timeout)
    done(f"Expected votes: {expected_votes}", {"expected_votes": expected_votes}, as_json=as_json)


def _reason(expected_votes: int, present: int) -> str:
    """Say why votequorum refuses a number of votes, and what it would accept.

    Source: `message_handler_req_lib_votequorum_setexpected`.
    """
    votes = pluralize(present, "vote")
    if expected_votes < present:
        return f"{expected_votes} is below the {votes} present: expect {present} or more"
    return (
        f"{expected_votes} expected votes need a quorum of {expected_votes // 2 + 1}, and {votes} "
        f"{'is' if present == 1 else 'are'} present, so quorum would be lost: "
        f"expect at most {2 * present - 1}, or bring up more nodes first"
    )
