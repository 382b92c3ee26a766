"""`votequorum-ipc setexpected N`: set the expected votes of the whole cluster."""

from __future__ import annotations

import click

from .._util.printing import pluralize
from ..errors import InvalidParam
from ..votequorum import Votequorum
from .common import MAX_VOTES, on_votequorum, options, print_result, run_without_loop, timeout_option


@click.command("setexpected")
@click.argument("expected_votes", metavar="N", type=click.IntRange(1, MAX_VOTES))
@timeout_option
@options
def command(expected_votes: int, timeout: float, as_json: bool, address: str | None) -> None:
    """Set the cluster's expected votes.

    N is the new number of expected votes. corosync rejects the change if N is less than the number of votes
    currently present, or if the cluster would lose quorum.
    """

    async def set_expected(votequorum: Votequorum) -> None:
        try:
            await votequorum.setexpected(expected_votes)
        except InvalidParam:
            info = await votequorum.getinfo()
            raise InvalidParam(_explain_rejection(expected_votes, info.total_votes)) from None

    run_without_loop(on_votequorum(address, set_expected), as_json=as_json, timeout=timeout)
    print_result(f"Expected votes: {expected_votes}", {"expected_votes": expected_votes}, as_json=as_json)


def _explain_rejection(expected_votes: int, present: int) -> str:
    """Explain why votequorum rejected `expected_votes`, and which values it would accept.

    These rules come from `message_handler_req_lib_votequorum_setexpected` in exec/votequorum.c.
    """
    if expected_votes < present:
        return (
            f"expected votes must be at least {present} (the number of votes present), got {expected_votes}"
        )
    votes = pluralize(present, "vote")
    quorum = expected_votes // 2 + 1
    max_expected = 2 * present - 1
    return (
        f"the cluster would lose quorum: with {expected_votes} expected votes, quorum is {quorum}, "
        f"but the cluster has only {votes}; use at most {max_expected}, or start more nodes first"
    )
