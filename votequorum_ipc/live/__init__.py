"""The full-screen terminal interface of `votequorum-ipc monitor --live`. Requires the `live` extra.

`timeline` records the history, `freshness` decides whether a view is recent enough to display, and `outlook`
predicts the effect of a node failure. `panes` renders all of these as text. Only `app` imports textual, so
the other modules can be tested without a terminal.
"""
