"""`check --json` prints a list with one object per file.

All keys are always present. Values that do not apply are null.

- `name`, `summary`, `exit_code`: the file name, the first line of the report, and the exit code for this file
  alone.
- `rules`, `ignored`, `warnings`, `not_looked_at`: lists of sentences that describe the effective rules, the
  settings that votequorum ignores, likely mistakes, and what was not checked.
- `before_upgrade`: the changes that you must make before upgrading to corosync 3.2.0, or an empty string.
- `device`: the assumed behavior of the quorum device.
- `failures`: a list of simultaneous failures and their outcomes. Each entry has these keys:

  - `nodes`: the nodes that fail.
  - `device`: whether the quorum device fails.
  - `cut_off`: true if the nodes are isolated from the network, or false if they crash.
  - `goes_on`: the nodes that are quorate afterwards. If an exclusive device can vote for either side of a
    split, this is the larger side.
  - `caveat`: why the result is not settled, or an empty string. If there is a caveat, `goes_on` only holds
    for one corosync-qnetd, and heuristics that pass on all nodes.
  - `interruption`: for how many seconds those nodes can lose quorum until the device's vote arrives, or null
    if they keep it. This is the maximum for corosync-qnetd, and the minimum for an exclusive device's
    takeover, counted from the failure.
  - `alike`: the number of equivalent sets of nodes, including this set.

- `fatal_sets`: the minimal sets of failures that cause loss of quorum, in the same format as `failures`.
- `cold_start`: the minimal sets of nodes that can become quorate after a power outage.
- `verdicts`: a list with one entry per property. Each entry has these keys:

  - `name`, `meaning`: the property's name and definition.
  - `outcome`: CANNOT_HAPPEN, HAPPENS, NOT_WITHIN (shown as "not found" in the report) or UNSETTLED.
    CANNOT_HAPPEN includes "depends on timing"; `text` then describes the interruption.
  - `caveat`: why real daemons might not reproduce the counterexample, or an empty string. If there is a
    caveat, the report shows HAPPENS as "possible".
  - `text`: an explanation of the outcome.
  - `bad`: true if the property describes a problem, or false if it is informational.
  - `not_looked_at`: the cases that the search did not cover.
  - `stories`: the counterexamples. Each counterexample is a list of steps. A step contains an `event`, the
    resulting `partitions` with their `members` and `quorate` nodes, and the nodes that are `down`.
  - `remedies`: configuration changes that prevent the problem. In each remedy, `text` describes the change
    and `still_bad` lists the problems that would remain, or could not be ruled out.

- `effort`: statistics about the search, with these keys:

  - `states`, `changes`: the number of states and the number of transitions.
  - `seconds`: how long the search took.
  - `stopped`: why the search stopped.
  - `faults`: if the search stopped early, the largest N such that it covered every scenario with up to N
    faults.
  - `network`: the kinds of network change that the search covered.
  - `windows_in_order`: whether the search tracked the order in which last_man_standing windows expire.
  - `symmetry`: whether equivalent states were merged by symmetry reduction.

- `running`: the output of `status --json`, if you passed `--running`.
- `availability`: the availability estimate, if you passed `--down`. It has these keys:

  - `probability`: the probability that exactly one partition is quorate.
  - `split_brain`: the probability that several partitions are quorate. It is null instead of 0 if links can
    fail, and heuristics or a loopback `net.host` keep a split brain from being ruled out. The other figures
    then assume that none occurs.
  - `error`: the standard error of both probabilities.
  - `nines`: the availability as a number of nines, such as 3 for 0.999.
  - `minutes_a_year`: the expected downtime, in minutes per year.
"""

from __future__ import annotations

from typing import Any

from ._advice.availability import Availability
from ._configuration.quorum_calculator import HealthyCluster
from ._verdicts.doubts import isolation_doubt
from ._verdicts.interruptions import interruption
from .failures import Failure
from .report import Remedy, Report, Verdict, healthy_cluster
from .scenario import Story, StoryStep


def report_json(report: Report) -> dict[str, Any]:
    cluster = healthy_cluster(report)
    return {
        "exit_code": report.exit_code,
        "summary": report.summary,
        "rules": list(report.in_words),
        "ignored": list(report.ignored),
        "device": report.device,
        "failures": [_failure_json(cluster, failure) for failure in report.failures],
        "fatal_sets": [_failure_json(cluster, failure) for failure in report.fatal_sets],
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
        "caveat": verdict.caveat,
        "text": verdict.text,
        "not_looked_at": list(verdict.not_looked_at),
        "bad": verdict.is_bad,
        "stories": list(map(_story_json, verdict.stories)),
        "remedies": list(map(_remedy_json, verdict.remedies)),
    }


def _failure_json(cluster: HealthyCluster, failure: Failure) -> dict[str, Any]:
    return {
        "nodes": list(failure.nodeids),
        "device": failure.device,
        "cut_off": failure.cut_off,
        "goes_on": list(failure.goes_on),
        "caveat": isolation_doubt(cluster, failure),
        "interruption": interruption(cluster, failure) or None,
        "alike": failure.alike,
    }


def _remedy_json(remedy: Remedy) -> dict[str, Any]:
    return {"text": remedy.text, "still_bad": list(remedy.still_bad)}


def _story_json(story: Story) -> list[dict[str, Any]]:
    return list(map(_step_json, story))


def _step_json(step: StoryStep) -> dict[str, Any]:
    partitions = [{"members": list(side.members), "quorate": list(side.quorate)} for side in step.sides]
    return {"event": step.text, "partitions": partitions, "down": list(step.down)}
