"""Errors: one class per `cs_error_t`, and errno converted as corosync's C library converts it."""

from __future__ import annotations

import ctypes
import errno
import re
from pathlib import Path

import pytest

import votequorum_ipc
from votequorum_ipc.errors import (
    ERROR_CLASSES,
    CsError,
    CsErrorCode,
    MessageError,
    error_from_code,
    error_from_errno,
)

COROTYPES = Path("/usr/include/corosync/corotypes.h")
COMMON = "libcorosync_common.so.4"

FAILURES = [code for code in CsErrorCode if code is not CsErrorCode.OK]


@pytest.fixture(scope="module")
def corotypes(real_corosync: None) -> str:
    """The text of the installed C header."""
    return COROTYPES.read_text()


@pytest.fixture(scope="module")
def common(real_corosync: None) -> ctypes.CDLL:
    """The C library with the conversions."""
    library = ctypes.CDLL(COMMON)
    library.cs_strerror.restype = ctypes.c_char_p
    return library


def test_codes_match_c_header(corotypes: str) -> None:
    found = {name: int(number) for name, number in re.findall(r"CS_ERR_(\w+)\s*=\s*(\d+)", corotypes)}
    found["OK"] = int(re.findall(r"CS_OK\s*=\s*(\d+)", corotypes)[0])
    assert {code.name: code.value for code in CsErrorCode} == found


@pytest.mark.parametrize("code", FAILURES, ids=lambda code: code.name)
def test_each_code_has_one_exception_class(code: CsErrorCode) -> None:
    classes = [cls for cls in CsError.__subclasses__() if cls.__module__ == CsError.__module__]
    classes = [cls for cls in classes if cls.code is code]
    assert classes == [ERROR_CLASSES[code]]
    assert classes[0].__name__.lower() == code.name.replace("_", "").lower()
    assert getattr(votequorum_ipc, classes[0].__name__) is classes[0]


@pytest.mark.parametrize("code", FAILURES, ids=lambda code: code.name)
def test_code_is_converted_to_exception(code: CsErrorCode) -> None:
    error = error_from_code(int(code), "what to do")
    assert type(error) is ERROR_CLASSES[code]
    assert (error.code, str(error)) == (code, "what to do")
    assert f"CS_ERR_{code.name}" in str(error_from_code(int(code)))


@pytest.mark.parametrize("number", [0, 1, 29, 31, 99, 101, -1, 1 << 30])
def test_invalid_error_code_maps_to_messageerror(number: int) -> None:
    error = error_from_code(number)
    assert isinstance(error, MessageError)
    assert error.field == "error"
    assert str(number) in str(error)


def test_application_can_subclass_errors() -> None:
    class FencingFailed(CsError):
        pass

    class Busy(CsError):
        code = CsErrorCode.TRY_AGAIN

    class Timeout(MessageError):
        pass

    assert str(FencingFailed("node2")) == "node2"
    assert Busy.code is CsErrorCode.TRY_AGAIN
    assert Timeout.code is CsErrorCode.MESSAGE_ERROR
    assert type(error_from_code(CsErrorCode.TRY_AGAIN)) is votequorum_ipc.TryAgain


def test_malformed_field_is_named_in_error() -> None:
    error = MessageError("too long", field="getinfo response.size")
    assert (error.field, str(error)) == ("getinfo response.size", "getinfo response.size: too long")
    assert not error.is_answer
    assert MessageError("as the daemon says").field is None
    assert MessageError("as the daemon says").is_answer


@pytest.mark.parametrize("number", range(1, 140))
def test_errno_conversion_matches_c_library(common: ctypes.CDLL, number: int) -> None:
    assert error_from_errno(number).code == common.qb_to_cs_error(-number), errno.errorcode.get(number)


def test_all_c_library_codes_are_defined(common: ctypes.CDLL) -> None:
    """Every code that `cs_strerror` can name is a member of `CsErrorCode`."""
    unknown = common.cs_strerror(-1)
    named = {number for number in range(1, 200) if common.cs_strerror(number) != unknown}
    assert named <= {int(code) for code in CsErrorCode}


def test_subclass_infers_error_code_from_its_name():
    """The name only supplies a code that is neither declared nor inherited."""

    class NotExist(CsError):
        pass

    class Timeout(CsError):
        code = CsErrorCode.BUSY

    class Busy(votequorum_ipc.TryAgain):
        pass

    class Unrelated(CsError):
        pass

    assert NotExist().code is CsErrorCode.NOT_EXIST
    assert Timeout.code is CsErrorCode.BUSY
    assert Busy.code is CsErrorCode.TRY_AGAIN
    assert not hasattr(Unrelated, "code")
    assert type(error_from_code(CsErrorCode.NOT_EXIST)) is votequorum_ipc.NotExist
