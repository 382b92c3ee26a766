"""Convert recorded traffic to attack steps, so that an attack can begin with a real program's requests."""

from __future__ import annotations

import os
from pathlib import Path

from ..strategies.steps import Connect, Send, Step
from ..trace.messages import Client, SeenCall
from ..trace.recording import read


def conversations(path: str | os.PathLike[str]) -> list[tuple[Step, ...]]:
    """Return the requests of each client in a recording, as steps for `strategies.attacks`.

    Args:
        path: A file written by `votequorum-ipc trace --write`.

    Raises:
        OSError: If the file cannot be read.
        MessageError: If the file is not a valid recording.
        ValueError: If the recording contains no requests.
    """
    by_client: dict[Client, list[Step]] = {}
    for seen in read(Path(path)):
        if isinstance(seen, SeenCall) and seen.request:
            service = seen.client.service
            steps = by_client.setdefault(seen.client, [Connect(0, service)])
            steps.append(Send(0, seen.request, about=f"{service} {seen.layout or 'request'}"))
    if not by_client:
        raise ValueError(f"{path} contains no requests; record it again while a program is making calls")
    return [tuple(steps) for steps in by_client.values()]
