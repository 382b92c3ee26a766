"""`python -m bench.threads`: what thread safety adds to a call in a single-threaded program.

It compares the blocking client with the same coroutines run without the handle's lock.
"""

from __future__ import annotations

import functools

from .measure import alternate, daemon_with_clients
from .table import median_ratio

ROUNDS = 40
CALLS = 960


def main() -> None:
    """Print the median of the per-round ratios."""
    with daemon_with_clients() as clients:
        sides = {
            name: functools.partial(clients.run, name, "getinfo", CALLS) for name in ("blocking", "unlocked")
        }
        results = alternate(ROUNDS, sides)
    ratio = median_ratio(results["blocking"], results["unlocked"])
    print(f"getinfo with the handle's lock takes {ratio:.2f} times as long as without")


if __name__ == "__main__":
    main()
