"""Finds the padding in a message."""

from votequorum_ipc.wire.parts import pieces


def padding(declaration, data):
    """Return the offsets of all padding bytes, including the unused bytes after a string."""
    used = (range(piece.start, piece.start + piece.used) for piece in pieces(declaration, data))
    return set(range(len(data))).difference(*used)
