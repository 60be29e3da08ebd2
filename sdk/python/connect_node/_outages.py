"""Tells an outage from a bad record. It recognizes the exceptions of libraries without importing them."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

_CHAIN_LENGTH_MAX = 100

# With these, any other record would fail too.
_OUTAGE_STATUSES = frozenset({401, 402, 403, 407, 408, 425, 429, *range(500, 600)})

# The starts of SQLSTATEs: connection, transaction state, login, rollback, privileges, resources, locks, shutdown, I/O.
_OUTAGE_SQLSTATES = ("08", "25006", "25P03", "25P04", "28", "40", "42501", "53", "55", "57", "58")

# The starts of gRPC's status names, and of the codes that AWS sends with the status 400.
_OUTAGE_CODES = (
    "UNAVAILABLE",
    "DEADLINE_EXCEEDED",
    "UNAUTHENTICATED",
    "PERMISSION_DENIED",
    "Throttl",
    "ProvisionedThroughputExceeded",
    "RequestLimitExceeded",
    "RequestTimeout",
    "ExpiredToken",
    "AccessDenied",
)

# Libraries raise these without an `OSError` behind them, for example when a server closes the connection.
_OUTAGE_CLASSES = frozenset(
    {
        "MemoryError",
        "RetriableError",
        "SSLError",
        # Python's own, and their namesakes in asyncio, redis and others.
        "ConnectionError",
        "TimeoutError",
        # httpx, aiohttp and http.client.
        "TransportError",
        "ClientConnectionError",
        "ClientPayloadError",
        "IncompleteRead",
    }
)

# PEP 249 defines these for database drivers.
_DATABASE_CLASSES = frozenset({"OperationalError", "InterfaceError"})

# These are `OSError`s, but about content.
_CONTENT_CLASSES = frozenset({"ValueError", "BadGzipFile", "UnidentifiedImageError"})


def is_outage(error: BaseException) -> bool:
    """Returns whether the error, or anything that led to it, is not the fault of a record."""
    pending = [error]

    for _ in range(_CHAIN_LENGTH_MAX):
        if not pending:
            break

        current = pending.pop()
        verdict = _judge(current)
        if verdict:
            return True
        if verdict is None:
            pending.extend(_origins(current))

    return False


def _origins(error: BaseException) -> Iterator[BaseException]:
    if error.__cause__ is not None:
        yield error.__cause__
    # `from None` only hides the context. A missing file is often handled as a matter of course, as in a cache.
    elif error.__context__ is not None and not isinstance(error.__context__, (FileNotFoundError, FileExistsError)):
        yield error.__context__

    if "BaseExceptionGroup" in _class_names(error):
        yield from getattr(error, "exceptions", ())


def _judge(error: BaseException) -> bool | None:
    """Returns None if the error itself does not tell."""
    if _service_code(error).startswith(_OUTAGE_CODES):
        return True

    if status := _http_status(error):
        return status in _OUTAGE_STATUSES

    sqlstate = _attribute(error, "sqlstate") or _attribute(error, "pgcode")
    if isinstance(sqlstate, str) and not sqlstate.startswith("HY"):
        return sqlstate.startswith(_OUTAGE_SQLSTATES)

    names = _class_names(error)
    if names & _OUTAGE_CLASSES:
        return True
    if (isinstance(error, OSError) or names & _DATABASE_CLASSES) and not names & _CONTENT_CLASSES:
        return True
    return None


def _service_code(error: Any) -> str:
    """Returns the code of an error from gRPC or botocore, and an empty string for any other."""
    with suppress(Exception):
        return str(error.code().name if "RpcError" in _class_names(error) else error.response["Error"]["Code"])
    return ""


def _http_status(error: BaseException) -> int | None:
    for owner in (error, _attribute(error, "response")):
        for name in ("status_code", "status", "code"):
            status = _attribute(owner, name)
            if isinstance(status, int) and 400 <= status < 600:
                return status

    # The response of botocore is a dict.
    response = _attribute(error, "response")
    metadata = response.get("ResponseMetadata") if isinstance(response, dict) else None
    status = metadata.get("HTTPStatusCode") if isinstance(metadata, dict) else None

    return status if isinstance(status, int) and 400 <= status < 600 else None


def _attribute(owner: object, name: str) -> object:
    # A property may raise anything.
    with suppress(Exception):
        return getattr(owner, name)
    return None


def _class_names(error: BaseException) -> set[str]:
    return {kind.__name__ for kind in type(error).__mro__}
