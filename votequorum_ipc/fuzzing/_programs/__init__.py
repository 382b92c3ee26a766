"""What the checks observe and remember about the programs under test.

- `processes` reads a program's state and output, and `descendants` finds, awaits and kills its children.
- `sanitizers` configures the sanitizers, and finds their reports. A server's go to a `report_log`.
- `startup_retries` waits for a server that is listening, but not ready yet.
- `memory` holds the facts that outlive a run, such as the `server_failure` of a baseline.
"""
