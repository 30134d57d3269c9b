"""Prepares PostgreSQL and PgBouncer, which refuse to run as root."""

from pathlib import Path

from real.lib.harness import AS_NOBODY, run, skip


def debian_programs() -> Path:
    """Returns the directory of the programs of Debian's newest PostgreSQL. Exits without one."""
    installed = [server.parent for server in Path("/usr/lib/postgresql").glob("*/bin/postgres")]
    return max(installed, key=lambda programs: int(programs.parent.name)) if installed else skip("PostgreSQL is not installed")


def as_owner(program: Path) -> list[str]:
    """Returns the command that runs one of PostgreSQL's programs as nobody."""
    if program.is_relative_to("/usr"):
        return [*AS_NOBODY, str(program)]
    # The target directory may be private to root. Without the securebit, access(2) would ignore the capability.
    may_read = "--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search", "--securebits=+no_setuid_fixup"
    return [*AS_NOBODY, *may_read, str(program)]


def serve(programs: Path, directory: str) -> list[str]:
    """Returns the command that serves a data directory, with the socket beside it."""
    return [*as_owner(programs / "postgres"), "-D", directory, "-k", str(Path(directory).parent), "-F", "-h", "*"]


def initialize(programs: Path, directory: str, host_method: str) -> list[str]:
    """Creates a data directory whose superuser is nobody, and returns the command that serves it."""
    run(*as_owner(programs / "initdb"), "--no-sync", "--auth-local=peer", f"--auth-host={host_method}", directory)
    return serve(programs, directory)


def configure_pgbouncer(directory: str) -> list[str]:
    """Returns the command of a pool on port 6432 with one connection to `shop`, whose server has its socket in `directory`."""
    Path(directory, "users.txt").write_text('"nobody" ""\n')
    Path(directory, "pool.ini").write_text(
        f"[databases]\nshop = host={directory} pool_size=1\n[pgbouncer]\nlisten_addr = 127.0.0.1\n"
        f"unix_socket_dir = {directory}\nauth_type = trust\nauth_file = {directory}/users.txt\nquery_wait_timeout = 0\n")
    return [*AS_NOBODY, "pgbouncer", f"{directory}/pool.ini"]
