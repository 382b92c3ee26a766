"""`check --json` prints a list with one object per file.

All keys are always present. Values that do not apply are null.

- `name`, `summary`, `exit_code`: the file name, the first line of the report, and the exit code for this file
  alone.
- `rules`, `ignored`, `warnings`, `not_looked_at`: lists of sentences that describe the effective rules, the
  settings that votequorum ignores, likely mistakes, and what was not checked.
- `before_upgrade`: the changes required before an upgrade beyond corosync 3.1.10, or an empty string.
- `device`: the assumed behavior of the quorum device.
- `failures`: simultaneous failures. `nodes` and `device` are the failed components, and `cut_off` is true if
  the nodes are isolated rather than down. `goes_on` lists the nodes that stay quorate. `alike` is the number
  of equivalent node sets.
- `fatal_sets`: the minimal sets of failures that cause loss of quorum, in the same format.
- `cold_start`: the minimal sets of nodes that gain quorum after a power cut.
- `verdicts`: for each property, its `name`, `meaning`, `outcome` (CANNOT_HAPPEN, HAPPENS, NOT_WITHIN for "not
  found", or UNSETTLED), `text`, `bad`, `not_looked_at`, `stories` and `remedies`. A story is a
  counterexample, given as a list of steps. Each step has an `event`, the `partitions` with their `members`
  and `quorate` nodes, and the nodes that are `down`. Each remedy has a `text` and lists the properties that
  are `still_bad`.
- `effort`: search statistics: the numbers of `states` and `changes` (transitions), the duration in `seconds`,
  why the search `stopped`, the number of `faults` that it covered completely, the `network` changes that it
  considered, `windows_in_order` and `symmetry`.
- `running`: with `--running`, the output of `status --json`.
- `availability`: with `--down`, the `probability` of quorum, the probability of a `split_brain`, their
  standard `error`, the availability in `nines`, and the downtime in `minutes_a_year`.
"""

from __future__ import annotations

from typing import Any

from .availability import Availability
from .failures import Failure
from .report import Remedy, Report, Verdict
from .scenario import Story, StoryStep


def report_json(report: Report) -> dict[str, Any]:
    return {
        "exit_code": report.exit_code,
        "summary": report.summary,
        "rules": list(report.in_words),
        "ignored": list(report.ignored),
        "device": report.device,
        "failures": list(map(_failure_json, report.failures)),
        "fatal_sets": list(map(_failure_json, report.fatal_sets)),
        "cold_start": list(map(list, report.cold_start)),
        "verdicts": list(map(verdict_json, report.verdicts)),
        "effort": {
            "states": report.effort.states,
            "changes": report.effort.changes,
            "seconds": round(report.effort.seconds, 3),
            "stopped": report.effort.stopped.name,
            "faults": report.effort.faults,
            "network": report.effort.reach,
            "windows_in_order": report.effort.windows_in_order,
            "symmetry": report.effort.symmetry,
        },
    }


def availability_json(availability: Availability) -> dict[str, Any]:
    return {
        "probability": availability.probability,
        "split_brain": availability.split_brain,
        "error": availability.error,
        "nines": availability.nines,
        "minutes_a_year": availability.minutes_a_year,
    }


def verdict_json(verdict: Verdict) -> dict[str, Any]:
    return {
        "name": verdict.name,
        "meaning": verdict.meaning,
        "outcome": verdict.outcome.name,
        "text": verdict.text,
        "not_looked_at": list(verdict.not_looked_at),
        "bad": verdict.is_bad,
        "stories": list(map(_story_json, verdict.stories)),
        "remedies": list(map(_remedy_json, verdict.remedies)),
    }


def _failure_json(failure: Failure) -> dict[str, Any]:
    return {
        "nodes": list(failure.nodeids),
        "device": failure.device,
        "cut_off": failure.cut_off,
        "goes_on": list(failure.goes_on),
        "alike": failure.alike,
    }


def _remedy_json(remedy: Remedy) -> dict[str, Any]:
    return {"text": remedy.text, "still_bad": list(remedy.still_bad)}


def _story_json(story: Story) -> list[dict[str, Any]]:
    return list(map(_step_json, story))


def _step_json(step: StoryStep) -> dict[str, Any]:
    partitions = [{"members": list(side.members), "quorate": list(side.quorate)} for side in step.sides]
    return {"event": step.text, "partitions": partitions, "down": list(step.down)}
