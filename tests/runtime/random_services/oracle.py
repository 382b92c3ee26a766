"""Judges a history as the program's author would, without knowing how the library counts cancellations."""

from __future__ import annotations

import asyncio
import enum
from dataclasses import replace

from .doubles import LIFETIME
from .running import Arrival, Ending, EnoughVotes, History, run_scenario
from .scenarios import BLOCK_STOPS, Api, Scenario, Stop
from .steps import TRANSPARENT_KINDS


class Fault(enum.StrEnum):
    HANG = "the service hangs"
    LEFT_RUNNING = "something is still running after the service"
    HIDDEN_ERROR = "the caller didn't get the function's error"
    UNREQUESTED_END = "the service has ended, although nobody stopped it"
    LOST_STOP = "the function has exited, but the service has missed the stop"
    UNDELIVERED_STOP = "the function was not cancelled"
    INTERRUPTED_CLEANUP = "one stop has cancelled the function twice"
    UNRECOGNIZED_STOP = "the block around the service didn't recognize its own cancellation"
    WRONG_COUNT = "the caller is left with a wrong count or a stray cancellation"


def is_valid(scenario: Scenario) -> bool:
    """Return False if the function gets a `CancelledError` even without the library, and without a stop.

    A failing `TaskGroup` repeats the request that an old timeout has left behind.
    """
    ending = run_scenario(replace(scenario, api=Api.PLAIN, catches_stop=False)).ending
    return ending is not None and not ending.is_cancelled


def find_fault(scenario: Scenario, history: History) -> Fault | None:
    ending = history.ending
    if ending is None:
        return Fault.HANG
    if ending.left_running:
        return Fault.LEFT_RUNNING
    if _is_error_hidden(scenario, history, ending):
        return Fault.HIDDEN_ERROR
    if len(history.arrivals) == 1 and any(call.is_cleanup_interrupted for call in history.calls):
        return Fault.INTERRUPTED_CLEANUP
    # Other functions can swallow a stop and keep serving, which they would also do without the library.
    if scenario.body.kinds() <= TRANSPARENT_KINDS and any(map(_was_ignored, history.arrivals)):
        return Fault.UNDELIVERED_STOP
    for arrival in history.arrivals:
        if arrival.stop is not Stop.LOSS:
            return _fault_after_stop(scenario, history, ending, arrival)
    return _fault_without_stop(ending)


def _is_error_hidden(scenario: Scenario, history: History, ending: Ending) -> bool:
    if scenario.api is Api.VOTE:  # A device turns the function's error into a vote.
        return not isinstance(ending.error, EnoughVotes | asyncio.CancelledError)
    errors = [call.error for call in history.calls if isinstance(call.error, Exception)]
    return any(error is not ending.error for error in errors)


def _was_ignored(arrival: Arrival) -> bool:
    call = arrival.call
    return call is not None and call.served_to_end and arrival.time < call.started_at + LIFETIME


def _fault_after_stop(scenario: Scenario, history: History, ending: Ending, arrival: Arrival) -> Fault | None:
    if any(call.started_at > arrival.time for call in history.calls):
        return Fault.LOST_STOP
    # An error can take the place of the cancellation, because it ends the service too.
    if not ending.is_cancelled and ending.error is None:
        return Fault.LOST_STOP
    if arrival.stop not in BLOCK_STOPS:
        return _check_count(ending, expected=1)
    if ending.cancellation_left_block and not _may_lack_message(scenario, history, ending):
        return Fault.UNRECOGNIZED_STOP
    return _check_count(ending, expected=0)


def _may_lack_message(scenario: Scenario, history: History, ending: Ending) -> bool:
    """Return whether asyncio itself may have dropped the message by which anyio recognizes its error."""
    if len(history.arrivals) > 1:
        return True  # Two close requests are merged into one error.
    if scenario.body.kinds() & {"task_group", "task_group_with_body"}:
        return True  # A failing group repeats the request without its message.
    # The function's `gather` can raise a child's error.
    return any(call.error is ending.error for call in history.calls)


def _fault_without_stop(ending: Ending) -> Fault | None:
    has_outcome = ending.result is not None or ending.error is not None
    if ending.is_cancelled or not has_outcome:
        return Fault.UNREQUESTED_END
    return _check_count(ending, expected=0)


def _check_count(ending: Ending, *, expected: int) -> Fault | None:
    if ending.has_stray_cancellation or ending.cancelling != expected:
        return Fault.WRONG_COUNT
    return None
