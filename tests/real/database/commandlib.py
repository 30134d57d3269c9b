"""Runs `qd db`, and checks its status and output."""

import json
import re
from typing import Any

from real.database.serverlib import PASSWORD, Client, Database
from real.lib.harness import QD, Checks, Result, run

# It stands in every staged statement, and may appear in nothing that qd prints or stores.
LITERAL = "marmalade"
HEALTHY, PROBLEM, INVALID, CANNOT_TELL = 0, 1, 2, 3

Row = dict[str, Any]
checks = Checks()


def db(*arguments: object, flags: tuple[str, ...] = (), variables: tuple[str, ...] = ()) -> Result:
    """Runs `qd FLAGS db ARGUMENTS` with more variables, each `NAME=VALUE`. No output may have a literal or a password."""
    result = run("env", *variables, QD, *flags, "db", *map(str, arguments), check=False)
    if any(secret in result.stdout + result.stderr for secret in (LITERAL, PASSWORD)):
        checks.check("the output has no literal and no password", False, result)
    return result


def expect(what: str, result: Result, status: int, *patterns: str) -> bool:
    """Checks the status, and that each regular expression matches the output as one line. Returns whether the status is right."""
    text = " ".join((result.stdout + result.stderr).split())
    checks.check(what, result.returncode == status and all(re.search(pattern, text) for pattern in patterns),
                 f"expected status {status} and {patterns} from {result}")
    return result.returncode == status


def expect_error(what: str, result: Result, pattern: str) -> None:
    """Checks that a command has failed with a reason, and has printed no list."""
    checks.check(what, result.returncode != 0 and not result.stdout and re.search(pattern, result.stderr),
                 f"expected only an error with `{pattern}` from {result}")


def rows(view: str, server: object, *arguments: str) -> list[Row]:
    """Returns the JSON lines of a view that must be readable."""
    result = db(view, server, "--json", *arguments)
    if result.returncode:
        checks.check(f"{view} can be read", False, result)
    return [json.loads(line) for line in result.stdout.splitlines()]


def find(listed: list[Row], **fields: object) -> Row:
    """Returns the first row with these fields, or else an empty one."""
    return next((row for row in listed if fields.items() <= row.items()), {})


def token(server: Database, client: Client) -> str:
    return str(find(rows("sessions", server.port), id=client.id).get("token"))
