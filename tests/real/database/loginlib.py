"""Checks of logins: URLs, the clients' files, rights and TLS."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

from real.database.commandlib import CANNOT_TELL, HEALTHY, checks, db, expect, expect_error
from real.database.serverlib import NETWORK_ADDRESS, PASSWORD, Database, Postgres, ServerCertificate
from real.lib import certlib
from real.lib.harness import run

CA, OTHER_CA = "ca.pem", "other-ca.pem"
# The server listens here too, but its certificate does not have the address.
UNCERTIFIED_ADDRESS = "127.0.0.2"


def create_certificates() -> ServerCertificate:
    """Writes two CAs and a server's certificate, which the first has issued, to the working directory."""
    issuers = [certlib.issue(certlib.subject(name), certlib.Key.new("P-256"), None, [certlib.is_ca()]) for name in (CA, OTHER_CA)]
    for name, issuer in zip((CA, OTHER_CA), issuers, strict=True):
        Path(name).write_text(issuer.pem)
    extensions = [certlib.NOT_CA, certlib.SERVER_AUTH, certlib.names("127.0.0.1", NETWORK_ADDRESS)]
    issued = certlib.issue(certlib.subject("database"), certlib.Key.new("P-256"), issuers[0], extensions)
    Path("server.pem").write_text(issued.pem)
    run("install", "-m", "600", "-o", "nobody", issued.key.path, "server.key")
    return ServerCertificate(Path("server.pem").absolute(), Path("server.key").absolute())


def verified_by(server: Database, ca: str) -> str:
    """Returns the options of a URL that require a certificate of this CA for the URL's host."""
    path = Path(ca).absolute()
    return f"sslmode=verify-full&sslrootcert={path}" if isinstance(server, Postgres) else f"ssl-mode=VERIFY_IDENTITY&ssl-ca={path}"


@contextlib.contextmanager
def password_file(server: Database) -> Iterator[Path]:
    """Puts the password of `monitor` into the client's usual file."""
    if isinstance(server, Postgres):
        file, text = Path(".pgpass"), f"other:*:*:*:wrong\n127.0.0.1:{server.port}:*:monitor:{PASSWORD}\n"
    else:
        file, text = Path(".my.cnf"), f'[client]\nuser = monitor\npassword = "{PASSWORD}"\n'
    file.touch(0o600)
    file.write_text(text)
    try:
        yield file
    finally:
        file.unlink()


def expect_login(what: str, url: str, *variables: str) -> None:
    """Checks that a login lists the session of `shop`, which belongs to another user."""
    expect(what, db("sessions", url, "--json", variables=variables), HEALTHY, '"user": ?"app"')


def expect_no_password_sent(what: str, server: Database, url: str, pattern: str) -> None:
    before = server.count_logins("monitor")
    expect_error(what, db("sessions", url), pattern)
    checks.equal("the server has received no password", server.count_logins("monitor"), before)


def check_logins(server: Database) -> None:
    without_password = server.url(password=None)
    with server.connect("shop"):
        expect_login("a URL has the password", server.url())
        if isinstance(server, Postgres):
            expect_login("PGPASSWORD has the password", without_password, f"PGPASSWORD={PASSWORD}")
        with password_file(server) as file:
            expect_login(f"{file} has the password", without_password)
        expect_error("a missing password is named", db("sessions", without_password), "password")

        wrong, refusal = server.url(password=f"not-{PASSWORD}"), "password authentication failed|Access denied"
        expect_error("a wrong password gives no list", db("sessions", wrong), refusal)
        expect("a wrong password gives no verdict", db("check", wrong), CANNOT_TELL, refusal)
        expect_error("a login without rights gives no list", db("sessions", server.url("guest")), server.monitoring_role)
        expect("a login without rights gives no verdict", db("check", server.url("guest")), CANNOT_TELL, server.monitoring_role)


def check_tls(server: Database) -> None:
    with server.connect("shop"):
        before = server.count_logins("monitor")
        expect_login("a verified server gets the login", server.url(host=NETWORK_ADDRESS, options=verified_by(server, CA)))
        checks.equal("it has logged one login", server.count_logins("monitor"), before + 1)
    for what, url in {
        "another CA's certificate is refused": server.url(options=verified_by(server, OTHER_CA)),
        "another host's certificate is refused": server.url(host=UNCERTIFIED_ADDRESS, options=verified_by(server, CA)),
        "on a network, an unverified server is refused by default": server.url(host=NETWORK_ADDRESS),
    }.items():
        expect_no_password_sent(what, server, url, "TLS|certificate")


def check_without_tls(server: Database) -> None:
    """Checks a server that offers no TLS."""
    expect_no_password_sent("on a network, a server without TLS is refused by default", server, server.url(host=NETWORK_ADDRESS), "TLS")
    if isinstance(server, Postgres):
        with server.connect("shop"):
            expect_login("sslmode=disable allows it", server.url(host=NETWORK_ADDRESS, options="sslmode=disable"))
