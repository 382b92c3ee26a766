"""Helps with choosing a configuration.

- `availability` estimates the downtime.
- `remedies` finds changes that prevent the problems in a report.
- `suggest` finds configurations that survive a given kind of failure.
"""
