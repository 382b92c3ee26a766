"""Each check of the `ring` target notices a bug that passes the other checks."""

import pytest

from fuzz.targets import ring
from votequorum_ipc.errors import MessageError
from votequorum_ipc.ring.buffer import Ring
from votequorum_ipc.strategies import Fill, Publish, Put, Read, RingLie, RingScript, Write

SIZE = 4083

HARMLESS_LIE = (RingLie("data", 500, 0),)
"""If a script has a corruption, the target doesn't read the messages that remain in the ring."""

BAD_POINTER = RingLie("header", "write_pt", 2**31)


@pytest.fixture
def check():
    with ring.TARGETS[0].session() as session:
        yield lambda *steps, start=0, **damage: session.check(RingScript(SIZE, start, steps, **damage))


@pytest.fixture
def change_result(monkeypatch):
    """A function that passes the results of one of `Ring`'s methods through `change`."""

    def plant(name, change):
        method = getattr(Ring, name)
        monkeypatch.setattr(Ring, name, lambda *arguments: change(method(*arguments)))

    return plant


def test_correct_ring_passes(check):
    check(Write(5, 1), Put(8, 2), Publish(), Read(), Fill(-1, 3), Fill(0, 4), Write(0, 5), start=1020)
    check(Write(5, 1), lies=(BAD_POINTER,), after=(Read(), Write(5, 2)))


@pytest.mark.parametrize("reads", [(), (Read(),)], ids=["at the end", "in a step"])
def test_changed_message_fails(check, change_result, reads):
    change_result("read", lambda message: message and message[::-1])
    with pytest.raises(AssertionError, match="wrong result of read"):
        check(Write(8, 1), *reads)


def test_unpublished_message_is_compared(check, change_result):
    change_result("read", lambda message: message and message[::-1])
    with pytest.raises(AssertionError, match="wrong result of read"):
        check(Put(8, 1))


@pytest.mark.parametrize("lies", [(), HARMLESS_LIE], ids=["at the end", "in a step"])
def test_invented_message_fails(check, change_result, lies):
    change_result("read", lambda message: b"")
    with pytest.raises(AssertionError, match="wrong result of read"):
        check(*[Read()] * len(lies), lies=lies)


@pytest.mark.parametrize("steps", [(Write(8, 1),), (Put(8, 1), Publish())], ids=["write", "publish"])
def test_wrong_queue_length_fails(check, monkeypatch, steps):
    monkeypatch.setattr(Ring, "publish", lambda self, count: None)
    with pytest.raises(AssertionError, match="wrong queue length"):
        check(*steps, lies=HARMLESS_LIE)


@pytest.mark.parametrize(("method", "step"), [("write", Write(SIZE, 1)), ("put", Put(SIZE, 1))])
def test_false_refusal_fails(check, change_result, method, step):
    change_result(method, lambda result: False)
    with pytest.raises(AssertionError, match=f"wrong result of {method}"):
        check(step)


def test_write_to_full_ring_fails(check, change_result):
    change_result("write", lambda result: True)
    check(Write(100, 1), Fill(0, 2))
    with pytest.raises(AssertionError, match="wrong result of write"):
        check(Write(100, 1), Fill(-1, 2))


def test_bug_at_wraparound_fails(check, monkeypatch):
    read = Ring.read

    def read_without_wrapping(self):
        room = (self.words - self.files[0].words[1] - 2) * 4
        message = read(self)
        return message and message[:room]

    monkeypatch.setattr(Ring, "read", read_without_wrapping)
    check(Write(100, 1))
    with pytest.raises(AssertionError, match="wrong result of read"):
        check(Write(100, 1), start=1020)


@pytest.mark.parametrize(
    ("method", "lie", "step"),
    [
        ("read", RingLie("data", 1, 0), Read()),
        ("read", BAD_POINTER, Read()),
        ("put", BAD_POINTER, Put(1, 1)),
        ("write", BAD_POINTER, Write(1, 1)),
        ("write", BAD_POINTER, Fill(1, 1)),
    ],
)
def test_crash_after_corruption_fails(check, monkeypatch, method, lie, step):
    correct = getattr(Ring, method)

    def unchecked(*arguments):
        try:
            return correct(*arguments)
        except MessageError:
            raise IndexError from None

    monkeypatch.setattr(Ring, method, unchecked)
    with pytest.raises(IndexError):
        check(Write(8, 1), lies=(lie,), after=(step,))


def test_crash_in_publish_fails(check, monkeypatch):
    monkeypatch.setattr(Ring, "publish", lambda self, count: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        check(lies=HARMLESS_LIE, after=(Publish(),))


def test_oversized_message_fails(check, change_result):
    change_result("read", lambda message: bytes(SIZE + 1))
    with pytest.raises(AssertionError, match="oversized message"):
        check(lies=HARMLESS_LIE, after=(Read(),))
