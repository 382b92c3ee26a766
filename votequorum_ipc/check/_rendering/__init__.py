"""Presents a report to people. The terminal output is in `cli/check/`.

- `html_page` fills in `templates/`, with the layouts from `scenario_diagram` and `downtime_plot`.
- `failure_text` has the wording that the HTML and text reports share.
"""
