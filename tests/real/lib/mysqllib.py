"""Prepares MariaDB and Oracle's MySQL, whose programs have the same names."""

import shutil
import subprocess
import sys
from pathlib import Path

from real.lib.harness import AS_NOBODY, run

# Looked up at import, because a test may replace PATH later.
SERVER, CLIENT = (str(Path(shutil.which(name) or name).resolve()) for name in ("mysqld", "mysql"))


def initialize(directory: str) -> list[str]:
    """Creates a data directory in which root has no password, and returns the command that serves it. Exits without MySQL."""
    for program in SERVER, CLIENT:
        if "MariaDB" in subprocess.check_output([program, "--no-defaults", "--version"], text=True):
            print(f"skipped: MySQL is not installed: {program} is MariaDB's")
            sys.exit()
    # Other users may be unable to read an installation in the target directory.
    command = [SERVER, "--no-defaults", "--user=root", f"--datadir={directory}", "--innodb-use-native-aio=0"]
    subprocess.run([*command, "--initialize-insecure", "--log-error-verbosity=1"], check=True)
    # The X protocol's socket does not have its usual name, and sorts before the tests' own.
    return [*command, "--bind-address=127.0.0.1", "--mysqlx-bind-address=127.0.0.1", f"--mysqlx-socket={directory}-x.sock"]


def initialize_mariadb(directory: str) -> list[str]:
    """Creates a data directory that root enters through the socket, and returns the command that serves it."""
    options = "--no-defaults", f"--datadir={directory}", "--innodb-log-file-size=8M", "--innodb-use-native-aio=0"
    run(*AS_NOBODY, "mariadb-install-db", *options, "--force", "--skip-test-db")
    return [*AS_NOBODY, "mariadbd", *options, "--bind-address=127.0.0.1"]
