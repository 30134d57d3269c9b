"""PostgreSQL, MariaDB and MySQL behind one interface, with clients that stay connected. They run inside `harness.isolate`.

Each server has the database `shop` with the table `items`, and three users with one password: `app` owns the table, `monitor` may see
all sessions, and `guest` has no rights.
"""

import os
import shutil
import subprocess
import time
from abc import ABC, abstractmethod
from dataclasses import dataclass
from pathlib import Path

from real.lib import mysqllib, postgreslib
from real.lib.harness import AS_NOBODY, Server, run, wait_for

DATA = Path("/run/data")
PASSWORD = "gooseberry-4711"
# An address of the test's own network namespace that is not a loopback address.
NETWORK_ADDRESS = "192.0.2.1"
MAX_CONNECTIONS = 15
# MySQL refreshes its InnoDB tables only after 0.1 s in which nothing has read them.
POLL_SECONDS = 0.15


@dataclass(frozen=True)
class ServerCertificate:
    """The PEM files with which a server offers TLS."""

    certificate: Path
    key: Path


class Client:
    """A command-line client whose process has the name of a service. It ends with its `with` block."""

    def __init__(self, name: str, command: list[str], id_query: str) -> None:
        link = DATA / name
        link.unlink(missing_ok=True)
        link.symlink_to(shutil.which(command[0]) or command[0])
        self.name, self.id_query = name, id_query
        environment = {**os.environ, "PGPASSWORD": PASSWORD, "MYSQL_PWD": PASSWORD}
        self.process = subprocess.Popen([link, *command[1:]], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                                        bufsize=0, env=environment, start_new_session=True)
        self.output = ""
        self.id = self.read_id()

    def send(self, sql: str) -> None:
        """Sends statements without waiting for them."""
        assert self.process.stdin
        self.process.stdin.write(f"{sql}\n".encode())

    def read_id(self) -> int | None:
        """Waits for the statements sent so far, and returns the session's ID, or None if the connection is lost."""
        assert self.process.stdout
        os.set_blocking(self.process.stdout.fileno(), False)
        start = len(self.output)
        try:
            self.send(self.id_query)
        except BrokenPipeError:
            self.process.wait()
        wait_for(f"a reply to {self.name}", lambda: self._read() or self._id_after(start), 60)
        return self._id_after(start)

    def execute(self, sql: str) -> None:
        """Runs statements that must succeed."""
        start = len(self.output)
        self.send(sql)
        assert self.read_id() and "ERROR" not in self.output[start:], self.output

    def close(self) -> None:
        self.process.kill()
        self.process.communicate()

    def _read(self) -> bool:
        """Collects the available output, and returns whether the client has exited."""
        assert self.process.stdout
        has_exited = self.process.poll() is not None
        self.output += (self.process.stdout.read() or b"").decode(errors="replace")
        return has_exited

    def _id_after(self, start: int) -> int | None:
        complete_lines = self.output[start:].split("\n")[:-1]
        return next((int(line.removeprefix("id=")) for line in complete_lines if line.startswith("id=")), None)

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Database(ABC):
    """A running server."""

    scheme: str
    # The right that `guest` lacks.
    monitoring_role: str
    sleep_function: str
    identifier_quote: str
    port: int
    daemon: Server

    @abstractmethod
    def admin_command(self) -> list[str]:
        """Returns the command that runs the statement in its next argument as the superuser."""

    @abstractmethod
    def connect(self, name: str) -> Client:
        """Logs in as `app` over TCP. The client has no ID if the server refuses it."""

    @abstractmethod
    def count_sessions(self, user: str) -> int: ...

    @abstractmethod
    def count_logins(self, user: str) -> int:
        """Returns how often the server's log says that the user has sent a password, right or wrong."""

    @abstractmethod
    def wait_until_blocked(self, client: Client, seconds: int) -> None:
        """Waits until the client has waited that long for a lock."""

    @abstractmethod
    def wait_until_running(self, client: Client) -> None: ...

    @abstractmethod
    def end_clients(self) -> None:
        """Ends the sessions of `app`, whose statements may outlive their clients."""

    @abstractmethod
    def reuse_id(self, session_id: int) -> Client:
        """Returns a new client whose session has the ID of one that has ended."""

    @abstractmethod
    def start_replica(self) -> "Database":
        """Starts a replica without TLS on the next port, and waits until it has caught up."""

    @abstractmethod
    def stage_lag(self, replica: "Database", seconds: int) -> None:
        """Holds the replica back, and waits until it is that far behind."""

    @abstractmethod
    def promote(self) -> None: ...

    def sql(self, statement: str) -> str:
        return run(*self.admin_command(), statement).stdout.strip()

    def wait_until(self, query: str, expected: str = "1") -> None:
        def has_result() -> bool:
            time.sleep(POLL_SECONDS)
            return run(*self.admin_command(), query, check=False).stdout.strip() == expected

        wait_for(f"{expected} from `{query}`", has_result, 60)

    def url(self, user: str = "monitor", password: str | None = PASSWORD, host: str = "127.0.0.1", options: str = "") -> str:
        login = f"{user}:{password}" if password else user
        return f"{self.scheme}://{login}@{host}:{self.port}/shop{'?' if options else ''}{options}"


class Postgres(Database):
    scheme, monitoring_role, sleep_function, identifier_quote = "postgres", "pg_read_all_stats|pg_monitor", "pg_sleep", '"'

    def __init__(self, programs: Path, command: list[str], port: int) -> None:
        self.programs, self.port = programs, port
        self.daemon = Server(f"postgres-{port}", [*command, "-p", str(port)], f"{DATA}/.s.PGSQL.{port}")
        is_ready = str(programs / "pg_isready"), "-h", str(DATA), "-p", str(port), "-U", "app"
        wait_for("PostgreSQL", lambda: run(*is_ready, check=False).returncode == 0)

    @staticmethod
    def create(programs: Path, tls: ServerCertificate | None, max_connections: int = MAX_CONNECTIONS) -> "Postgres":
        create_data_directory()
        command = postgreslib.initialize(programs, f"{DATA}/primary", "trust")
        (DATA / "primary/pg_hba.conf").write_text("local all all peer\nlocal replication all peer\nhost all all all scram-sha-256\n")
        with (DATA / "primary/postgresql.conf").open("a") as settings:
            print(f"max_connections = {max_connections}", "superuser_reserved_connections = 0", "shared_buffers = 16MB",
                  "shared_preload_libraries = pg_stat_statements", "log_connections = on", "wal_receiver_status_interval = 1",
                  sep="\n", file=settings)
        if tls:
            command += ["--ssl=on", f"--ssl-cert-file={tls.certificate}", f"--ssl-key-file={tls.key}"]
        server = Postgres(programs, command, 5432)
        run(*server.admin_command("postgres"), "create database shop")
        server.sql("".join(f"create role {user} login password '{PASSWORD}';" for user in ("app", "monitor", "guest")) + """
            grant pg_monitor to monitor; create table items (id int primary key, tag text); alter table items owner to app;
            insert into items select n, n from generate_series(1, 1000) n; analyze items""")
        return server

    def admin_command(self, database: str = "shop") -> list[str]:
        return [*postgreslib.as_owner(self.programs / "psql"), "-XAtq", "-h", str(DATA), "-p", str(self.port), database, "-c"]

    def connect(self, name: str) -> Client:
        login = f"host=127.0.0.1 port={self.port} user=app dbname=shop sslmode=disable application_name=''"
        return Client(name, [str(self.programs / "psql"), "-XAtq", login], "select 'id=' || pg_backend_pid();")

    def count_sessions(self, user: str) -> int:
        return int(self.sql(f"select count(*) from pg_stat_activity where usename = '{user}'"))

    def count_logins(self, user: str) -> int:
        log = self.daemon.log.read_text()
        return log.count(f'connection authenticated: identity="{user}"') + log.count(f'password authentication failed for user "{user}"')

    def wait_until_blocked(self, client: Client, seconds: int) -> None:
        self.wait_until(f"select count(*) from pg_stat_activity where pid = {client.id} and wait_event_type = 'Lock' "
                        f"and now() - query_start > '{seconds} s'")

    def wait_until_running(self, client: Client) -> None:
        self.wait_until(f"select count(*) from pg_stat_activity where pid = {client.id} and wait_event = 'PgSleep'")

    def end_clients(self) -> None:
        self.wait_until("select count(pg_terminate_backend(pid)) from pg_stat_activity where usename = 'app'", "0")

    def reuse_id(self, session_id: int) -> Client:
        wait_for("the end of the backend", lambda: not Path(f"/proc/{session_id}").exists())
        client = self.connect("successor")

        def reconnect() -> bool:
            # The next process of this PID namespace gets the ID. That may be an autovacuum worker, hence the retries.
            Path("/proc/sys/kernel/ns_last_pid").write_text(str(session_id - 1))
            client.send("\\connect")
            client.id = client.read_id()
            return client.id == session_id

        wait_for("the reuse of the PID", reconnect, 30)
        return client

    def start_replica(self) -> "Postgres":
        run(*postgreslib.as_owner(self.programs / "pg_basebackup"), "-h", DATA, "-D", DATA / "replica", "--write-recovery-conf",
            "--checkpoint=fast", "--no-sync", "--create-slot", "--slot=standby")
        replica = Postgres(self.programs, postgreslib.serve(self.programs, f"{DATA}/replica"), self.port + 1)
        self.wait_until("select count(*) from pg_stat_replication where state = 'streaming' and replay_lsn = sent_lsn")
        return replica

    def stage_lag(self, replica: Database, seconds: int) -> None:
        replica.sql("select pg_wal_replay_pause()")
        replica.wait_until("select pg_get_wal_replay_pause_state()", "paused")
        self.sql("update items set tag = 'late'")
        self.wait_until(f"select count(*) from pg_stat_replication where replay_lag > '{seconds} s'")

    def promote(self) -> None:
        self.sql("select pg_promote()")
        self.wait_until("select pg_is_in_recovery()", "f")


class Mysql(Database):
    """MySQL or MariaDB."""

    scheme, monitoring_role, sleep_function, identifier_quote = "mysql", "PROCESS", "sleep", "`"

    def __init__(self, command: list[str], name: str, port: int, options: list[str]) -> None:
        self.is_mariadb = "mariadbd" in command
        self.command, self.port = command, port
        self.client = "mariadb" if self.is_mariadb else mysqllib.CLIENT
        self.socket, self.general_log = f"{DATA}/{name}.sock", DATA / f"{name}.log"
        own = [f"--datadir={DATA}/{name}", f"--socket={self.socket}", f"--port={port}", f"--server-id={port}", "--bind-address=0.0.0.0",
               f"--max-connections={MAX_CONNECTIONS}", "--innodb-lock-wait-timeout=600", "--innodb-buffer-pool-size=32M",
               "--log-bin=binlog", "--skip-name-resolve", "--general-log", f"--general-log-file={self.general_log}"]
        if not self.is_mariadb:
            own += ["--mysqlx=OFF", "--innodb-redo-log-capacity=8M"]
        self.daemon = Server(name, [*command, *own, *options], self.socket)

    @staticmethod
    def create(is_mariadb: bool, tls: ServerCertificate) -> "Mysql":
        create_data_directory()
        command = (mysqllib.initialize_mariadb if is_mariadb else mysqllib.initialize)(f"{DATA}/primary")
        # The replica starts from the empty state, and gets everything else from the binary log. It must create its own UUID.
        run("cp", "-a", DATA / "primary", DATA / "replica")
        (DATA / "replica/auto.cnf").unlink(missing_ok=True)
        server = Mysql(command, "primary", 3306, [f"--ssl-cert={tls.certificate}", f"--ssl-key={tls.key}"])
        users = "".join(f"create user {user} identified by '{PASSWORD}';" for user in ("app", "monitor", "guest", "copy"))
        rights = "slave monitor, binlog monitor, replication master admin" if is_mariadb else "replication client"
        rows = ", ".join(f"({number}, '{number}')" for number in range(1, 1001))
        server.sql(f"""create database shop; {users} grant all on shop.* to app; grant select on shop.* to guest;
            grant select, process, {rights} on *.* to monitor; grant replication slave on *.* to copy;
            create table shop.items (id int primary key, tag text); insert into shop.items values {rows}; analyze table shop.items""")
        return server

    def admin_command(self) -> list[str]:
        return [self.client, "--no-defaults", "-N", "-S", self.socket, "-e"]

    def connect(self, name: str) -> Client:
        options = "--no-defaults", "-N", "--unbuffered", "--force", "--skip-reconnect", "-h127.0.0.1", f"-P{self.port}", "-uapp", "shop"
        return MysqlClient(name, [self.client, *options], "select concat('id=', connection_id());")

    def count_sessions(self, user: str) -> int:
        return int(self.sql(f"select count(*) from information_schema.processlist where user = '{user}'"))

    def count_logins(self, user: str) -> int:
        return self.general_log.read_text(errors="replace").count(f"Connect\t{user}@")

    def wait_until_blocked(self, client: Client, seconds: int) -> None:
        self.wait_until("select count(*) from information_schema.processlist join information_schema.innodb_trx on "
                        f"trx_mysql_thread_id = id where id = {client.id} and trx_state = 'LOCK WAIT' and time >= {seconds}")

    def wait_until_running(self, client: Client) -> None:
        self.wait_until(f"select count(*) from information_schema.processlist where id = {client.id} and state = 'User sleep'")

    def end_clients(self) -> None:
        for session_id in self.sql("select id from information_schema.processlist where user = 'app'").split():
            # The session may have ended by itself.
            run(*self.admin_command(), f"kill {session_id}", check=False)
        self.wait_until("select count(*) from information_schema.processlist where user = 'app'", "0")

    def reuse_id(self, session_id: int) -> Client:
        self.daemon.stop()
        self.daemon.start()
        while (client := self.connect("successor")).id != session_id:
            assert client.id and client.id < session_id, f"the restarted server is past ID {session_id}: {client.output}"
            client.close()
        return client

    def start_replica(self) -> "Mysql":
        replica = Mysql(self.command, "replica", self.port + 1, ["--read-only", "--skip-ssl" if self.is_mariadb else "--tls-version="])
        settings = f"source_host = '127.0.0.1', source_port = {self.port}, source_user = 'copy', source_password = '{PASSWORD}'"
        replica.change_source(settings if self.is_mariadb else f"{settings}, get_source_public_key = 1")
        replica.wait_until("select count(*) from shop.items", "1000")
        return replica

    def change_source(self, settings: str) -> None:
        statement = f"master to {settings.replace('source_', 'master_')}" if self.is_mariadb else f"replication source to {settings}"
        self.sql(f"stop replica; change {statement}; start replica")

    def stage_lag(self, replica: Database, seconds: int) -> None:
        assert isinstance(replica, Mysql)
        replica.change_source("source_delay = 3600")
        self.sql("update shop.items set tag = 'late'")
        wait_for("the lag", lambda: replica.seconds_behind() > seconds)

    def seconds_behind(self) -> int:
        time.sleep(POLL_SECONDS)
        status = run(*self.admin_command(), "show replica status", "--vertical", "--column-names").stdout
        lag = next(line.split()[-1] for line in status.splitlines() if "Seconds_Behind_" in line)
        return 0 if lag == "NULL" else int(lag)

    def promote(self) -> None:
        self.sql("stop replica; reset replica all; set global read_only = 0")


class MysqlClient(Client):
    """With --force, which it needs to survive a cancelled statement, MySQL's client also outlives its connection."""

    def _read(self) -> bool:
        return super()._read() or any(f"ERROR {code} " in self.output for code in (2006, 2013, 2026))


def create_data_directory() -> None:
    run("install", "-d", "-o", "nobody", DATA)


def start_pgbouncer() -> Server:
    return Server("pgbouncer", postgreslib.configure_pgbouncer(str(DATA)), ("127.0.0.1", 6432))


def pool_command(server: Postgres, *login: str) -> list[str]:
    """Returns the psql command for PgBouncer, whose console admits only the user of its own process."""
    return [*AS_NOBODY, str(server.programs / "psql"), "-XAtq", "-h", str(DATA), "-p", "6432", *login]
