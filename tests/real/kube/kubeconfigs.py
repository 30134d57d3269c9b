#!/usr/bin/env python3
"""Kubeconfigs that kubectl accepts or refuses, against a real API server and gateways in front of it. qd must agree on each.

kube_logs.py runs this on its cluster. With --full, kubectl confirms each expectation.
"""

import base64
import contextlib
import http.client
import http.server
import json
import os
import select
import socket
import socketserver
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib import certlib as x509
from real.kube import kubelib
from real.lib.certlib import Certificate, Key, der, extension, is_ca, issue, names, oid, subject
from real.lib.containerlib import QD, Checks, run
from real.kube.kubelib import Object

# An address of this network namespace that is not loopback.
REMOTE = "192.0.2.1"
TOKEN = {"token": "admin-token"}
LOOPBACK = names("127.0.0.1")
# The API server has this service account, so listing it proves a request that was authenticated and authorized.
MARKER = "matrix-marker"


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def jwt(expiry: int) -> str:
    return f"e30.{encoded(json.dumps({'exp': expiry})).rstrip('=')}.c2ln"


VALID_JWT, EXPIRED_JWT = jwt(4_000_000_000), jwt(1)


@dataclass
class Case:
    name: str
    cluster: Object
    user: Object = field(default_factory=lambda: TOKEN)
    # A part of qd's error if kubectl refuses the kubeconfig.
    refusal: str = ""
    env: dict[str, str] = field(default_factory=dict)


class Gateway(http.server.BaseHTTPRequestHandler):
    """Forwards reads to the API server, also from below /k8s/c-1, and is an OIDC issuer for the public client `qd`."""

    server: Any
    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def setup(self) -> None:
        if self.server.tls:
            self.request = self.server.tls.wrap_socket(self.request, server_side=True)
        super().setup()

    def log_message(self, *_: Any) -> None:
        pass

    def reply(self, status: int, body: bytes, content_type: str = "application/json") -> None:
        self.send_response(status)
        self.send_header("Content-Type", content_type)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self) -> None:
        form = parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
        if form == {"grant_type": ["refresh_token"], "refresh_token": ["re+fresh"], "client_id": ["qd"]}:
            return self.reply(200, json.dumps({"access_token": "unused", "id_token": VALID_JWT}).encode())
        self.reply(400, b'{"error": "invalid_grant"}')

    def do_GET(self) -> None:
        if self.path == "/.well-known/openid-configuration":
            return self.reply(200, json.dumps({"token_endpoint": f"https://{self.headers['Host']}/token"}).encode())
        if not self.path.startswith(self.server.prefix):
            return self.reply(404, b"{}")
        login = self.headers.get("Authorization", "")
        if self.server.is_open or login in (f"Bearer {VALID_JWT}", f"Basic {encoded('me:p@ss')}"):
            login = "Bearer admin-token"
        with contextlib.closing(http.client.HTTPSConnection("127.0.0.1", self.server.api_port, context=self.server.api_tls)) as api:
            api.request("GET", self.path.removeprefix(self.server.prefix), None, {"Authorization": login, "Accept": self.headers["Accept"]})
            response = api.getresponse()
            self.reply(response.status, response.read(), response.headers["Content-Type"])


class Proxy(socketserver.BaseRequestHandler):
    """An HTTP or SOCKS5 proxy for the user `me`, which connects to the requested port on loopback whatever the host."""

    server: Any

    def handle(self) -> None:
        client = self.server.tls.wrap_socket(self.request, server_side=True) if self.server.tls else self.request
        head = client.recv(4096)
        if head.startswith(b"\5"):
            client.sendall(b"\5\2")
            if client.recv(4096) != b"\1\2me\4p@ss":
                return
            client.sendall(b"\1\0")
            port, granted = int.from_bytes(client.recv(4096)[-2:], "big"), b"\5\0\0\1" + bytes(6)
        elif encoded("me:p@ss").encode() in head:
            port, granted = int(head.split()[1].split(b":")[-1]), b"HTTP/1.1 200 OK\r\n\r\n"
        else:
            return client.sendall(b"HTTP/1.1 407 Proxy Authentication Required\r\nContent-Length: 0\r\n\r\n")
        with socket.create_connection(("127.0.0.1", port)) as target:
            client.sendall(granted)
            while data := (source := select.select([client, target], [], [])[0][0]).recv(1 << 16):
                (target if source is client else client).sendall(data)


class Server(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 128

    def handle_error(self, *_: Any) -> None:
        """Ignores the handshakes that clients abort."""


class Matrix:
    def __init__(self, cluster: kubelib.Cluster) -> None:
        self.api = cluster
        self.api_tls = ssl.create_default_context(cafile=cluster.ca)
        self.ca = Certificate(subject("kubernetes"), Key.read(cluster.directory / "ca.key", "ec"), cluster.ca.read_text())
        self.keys = {name: Key.new(name) for name in ("P-256", "P-384", "P-521", "ed25519", "rsa2048")}
        self.ec, self.leaf_key = self.keys["P-256"], Key.new("P-256")
        self.direct = {"server": cluster.url, "certificate-authority-data": encoded(self.ca.pem)}

    def serve(self, chain: Sequence[Certificate], handler: Any = Gateway, host: str = "127.0.0.1", tls12: bool = False,
              **options: Any) -> str:
        """Starts a server, which has TLS unless `chain` is empty, and returns its address."""
        server = type("Listener", (Server,), {"address_family": socket.AF_INET6 if ":" in host else socket.AF_INET})((host, 0), handler)
        tls = None
        if chain:
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            tls.set_ciphers("DEFAULT:@SECLEVEL=0")
            tls.maximum_version = ssl.TLSVersion.TLSv1_2 if tls12 else ssl.TLSVersion.TLSv1_3
            Path("chain.pem").write_text("".join(certificate.pem for certificate in chain))
            tls.load_cert_chain("chain.pem", chain[0].key.path)
        vars(server).update({"tls": tls, "api_port": self.api.port, "api_tls": self.api_tls, "prefix": "", "is_open": False, **options})
        threading.Thread(target=server.serve_forever, args=(60,), daemon=True).start()
        return f"{f'[{host}]' if ':' in host else host}:{server.server_address[1]}"

    def behind(self, chain: Sequence[Certificate], root: Certificate | None = None, **options: Any) -> Object:
        """Returns the cluster entry of a new gateway that presents `chain`."""
        return {"server": f"https://{self.serve(chain, **options)}", "certificate-authority-data": encoded((root or self.ca).pem)}

    def leaf(self, *extensions: bytes, issuer: Certificate | None = None, key: Key | None = None, **options: Any) -> Certificate:
        return issue(subject("api"), key or self.leaf_key, issuer or self.ca, extensions, **options)

    def under_root(self, *extensions: bytes, key: Key | None = None, digest: str = "sha256", **options: Any) -> Object:
        root = issue(subject("root"), key or self.ec, None, extensions, **options)
        return self.behind([self.leaf(LOOPBACK, issuer=root, digest=digest)], root)

    def under_intermediate(self, *extensions: bytes, root: Certificate | None = None, **options: Any) -> Object:
        middle = issue(subject("intermediate"), self.keys["P-384"], root or self.ca, extensions, **options)
        return self.behind([self.leaf(LOOPBACK, issuer=middle), middle], root)

    def client(self, key: Key, extensions: Sequence[bytes] = (x509.CLIENT_AUTH,), pem: str = "", **options: Any) -> Object:
        certificate = issue(subject("admin", "system:masters"), key, self.ca, extensions, **options)
        return {"client-certificate-data": encoded(certificate.pem), "client-key-data": encoded(pem or key.path.read_text())}

    def server_certificates(self) -> Iterator[Case]:
        behind, leaf, under_root, under_intermediate = self.behind, self.leaf, self.under_root, self.under_intermediate
        plain = leaf(LOOPBACK, x509.SERVER_AUTH)
        for name, key in self.keys.items():
            yield Case(f"a {name} server key", behind([leaf(LOOPBACK, key=key)]))
            yield Case(f"a {name} CA", under_root(is_ca(), key=key))
        yield Case("TLS 1.2 with ECDSA", behind([plain], tls12=True))
        yield Case("TLS 1.2 with RSA", behind([leaf(LOOPBACK, key=self.keys["rsa2048"])], tls12=True))
        for name, digest in (("P-256", "sha512"), ("P-384", "sha512"), ("P-521", "sha512"), ("rsa2048", "sha512"), ("rsa2048", "pss")):
            yield Case(f"a {name} CA that signs with {digest}", under_root(is_ca(), key=self.keys[name], digest=digest))
        yield Case("an X.509 v1 CA", under_root())
        own_ca = issue(subject("api"), self.ec, None, [LOOPBACK, is_ca()])
        yield Case("a self-signed server certificate that is its own CA", behind([own_ca], own_ca))
        pinned = issue(subject("api"), self.ec, None, [LOOPBACK, x509.NOT_CA])
        yield Case("a self-signed server certificate that is no CA", behind([pinned], pinned))
        yield Case("the server's certificate in place of its CA", behind([plain], plain))
        yield Case("a server certificate with CA:TRUE", behind([leaf(LOOPBACK, is_ca())]))
        yield Case("a server certificate for any usage", behind([leaf(LOOPBACK, x509.ANY_USAGE)]))
        yield Case("an intermediate CA", under_intermediate(is_ca(0)))
        middle = issue(subject("intermediate"), self.ec, self.ca, [is_ca()])
        below = leaf(LOOPBACK, issuer=middle)
        yield Case("an intermediate CA as the only root", behind([below], middle))
        yield Case("a chain out of order, with a stranger", behind([below, self.ca, pinned, middle]))
        old = issue(self.ca.subject, self.ca.key, None, [is_ca()], x509.EXPIRED)
        bundle = f"# Comment\n{old.pem}{pinned.pem}{self.ca.pem}".replace("\n", "\r\n")
        yield Case("a bundle with a comment, CRLF and an expired CA", {**self.direct, "certificate-authority-data": encoded(bundle)})
        yield Case("a CA that permits the address", under_root(is_ca(), x509.constraint("127.0.0.0/8")))
        named = behind([leaf(names("*.example.test", "kube_api.internal"))])
        yield Case("tls-server-name and a wildcard", {**named, "tls-server-name": "API.example.test"})
        yield Case("tls-server-name with an underscore", {**named, "tls-server-name": "kube_api.internal"})
        yield Case("an IPv6 address", behind([leaf(names("::1"))], host="::1"))
        unverified = {"server": behind([leaf(dates=x509.EXPIRED)])["server"], "insecure-skip-tls-verify": True}
        yield Case("insecure-skip-tls-verify and an expired v1 certificate", unverified)
        yield Case("the system's CAs", {"server": self.api.url}, env={"SSL_CERT_FILE": str(self.api.ca)})

        yield Case("an unknown CA", behind([below]), refusal="`CN=intermediate` is not a trusted CA")
        yield Case("no CA", {"server": self.api.url}, refusal="not a trusted CA")
        for name in ("P-256", "P-521"):
            real, other = (issue(subject("root"), key, None, [is_ca()]) for key in (self.keys[name], Key.new(name)))
            yield Case(f"another {name} CA of the same name", behind([leaf(LOOPBACK, issuer=other), other], real), refusal="does not match")
        yield Case("another self-signed certificate", behind([issue(subject("api"), self.leaf_key, None, [LOOPBACK, is_ca()])], own_ca),
                   refusal="does not match")
        yield Case("an expired server certificate", behind([leaf(LOOPBACK, dates=x509.EXPIRED)]), refusal="expired at 2021-01-01")
        yield Case("a future server certificate", behind([leaf(LOOPBACK, dates=x509.FUTURE)]), refusal="not valid before 2048")
        stale = issue(subject("api"), self.ec, None, [LOOPBACK, is_ca()], x509.EXPIRED)
        yield Case("an expired certificate that is its own CA", behind([stale], stale), refusal="expired")
        yield Case("a certificate that is its own CA, for another name", {**behind([own_ca], own_ca), "tls-server-name": "other"},
                   refusal="valid for 127.0.0.1, not other")
        yield Case("an expired CA", under_root(is_ca(), dates=x509.EXPIRED), refusal="`CN=root` expired")
        yield Case("an expired intermediate CA", under_intermediate(is_ca(), dates=x509.EXPIRED), refusal="expired")
        yield Case("another name", named, refusal="valid for *.example.test, kube_api.internal, not 127.0.0.1")
        yield Case("a name only in the subject", {**behind([leaf(x509.NOT_CA)]), "tls-server-name": "api"}, refusal="valid for no name")
        yield Case("a client's certificate on the server", behind([leaf(LOOPBACK, x509.CLIENT_AUTH)]), refusal="not for server")
        yield Case("a CA only for clients", under_root(is_ca(), x509.CLIENT_AUTH), refusal="not for server")
        yield Case("a root that is no CA", under_root(x509.NOT_CA), refusal="not a CA")
        yield Case("a v3 root without basic constraints", under_root(LOOPBACK), refusal="not a CA")
        yield Case("a CA whose key may not sign certificates", under_root(is_ca(), x509.SIGNS_DATA_ONLY), refusal="not a CA")
        yield Case("an intermediate that is no CA", under_intermediate(x509.NOT_CA), refusal="not a CA")
        yield Case("a v1 intermediate", under_intermediate(), refusal="not a CA")
        yield Case("a path that is too long", under_intermediate(is_ca(), root=issue(subject("root"), self.ec, None, [is_ca(0)])),
                   refusal="fewer intermediate")
        yield Case("a CA for other addresses", under_root(is_ca(), x509.constraint("10.0.0.0/8")), refusal="may not vouch")
        yield Case("an excluded address", under_intermediate(is_ca(), x509.constraint("127.0.0.0/8", True)), refusal="may not vouch")
        yield Case("an unknown critical extension", behind([leaf(LOOPBACK, x509.UNKNOWN_CRITICAL)]), refusal="extension 1.2.3.4")
        yield Case("an unknown critical extension in the CA", under_root(is_ca(), x509.UNKNOWN_CRITICAL), refusal="extension 1.2.3.4")
        yield Case("a SHA-1 signature", under_root(is_ca(), digest="sha1"), refusal="SHA-1")
        yield Case("a CA and insecure-skip-tls-verify", {**self.direct, "insecure-skip-tls-verify": True}, refusal="remove one")
        yield Case("a CA both as a file and as data", {**self.direct, "certificate-authority": str(self.api.ca)}, refusal="has both")
        yield Case("a CA that is not PEM", {**self.direct, "certificate-authority-data": encoded("x")}, refusal="no certificate")

    def irregular_certificates(self) -> Iterator[Case]:
        behind, leaf, under_root = self.behind, self.leaf, self.under_root
        policy, any_policy = der(0x30, oid("2a03")), oid("551d2000")
        for name, added, refusal in (
            ("critical policies", extension("551d20", der(0x30, policy), True), ""),
            ("a repeated policy", extension("551d20", der(0x30, policy, policy)), "extension 2.5.29.32"),
            ("malformed information access", extension("2b06010505070101", der(5)), "extension 1.3.6.1.5.5.7.1.1"),
            ("a key usage with padding bits", extension("551d0f", der(3, b"\2\x85")), "extension 2.5.29.15"),
            ("an empty distribution point", extension("551d1f", der(0x30, der(0x30, der(0xA0)))), "extension 2.5.29.31"),
        ):
            yield Case(f"an intermediate CA with {name}", self.under_intermediate(is_ca(), added), refusal=refusal)
        mapping = extension("551d20", der(0x30, policy)), extension("551d21", der(0x30, der(0x30, any_policy, oid("2a03"))))
        yield Case("a mapping of any policy", self.under_intermediate(is_ca(), *mapping), refusal="extension 2.5.29.33")
        for tag, text, refusal in (
            (0x86, b"spiffe://cluster.local/ns/a", ""), (0x86, b"urn:uuid:1", ""), (0x86, b"https://[::1]:1/%20", ""), (0x82, b"a..b", ""),
            (0x86, b"https://a..b", "malformed"), (0x86, b"https://a:b", "malformed"), (0x86, b":a", "malformed"),
            (0x82, "\xe9".encode(), "malformed"), (0x87, b"12345", "malformed"),
        ):
            both = extension("551d11", der(0x30, x509.general_name("127.0.0.1"), der(tag, text)))
            yield Case(f"the further name {text!r}", behind([leaf(both)]), refusal=refusal)
        unprintable = {"subject": der(0x30, der(0x31, der(0x30, oid("550403"), der(19, b"a_b"))))}
        yield Case("an invalid PrintableString", behind([leaf(LOOPBACK, replaced=unprintable)]), refusal="invalid subject")
        unused = behind([leaf(LOOPBACK), leaf(LOOPBACK, replaced=unprintable)])["server"]
        yield Case("an unused, unverified, malformed certificate", {"server": unused, "insecure-skip-tls-verify": True},
                   refusal="invalid subject")
        off_curve = leaf(LOOPBACK, replaced={"key": self.ec.public[:-8] + bytes(8)})
        yield Case("an unused key that is not on its curve", behind([leaf(LOOPBACK), off_curve]), refusal="invalid public key")
        yield Case("a CA of X.509 version 4", under_root(replaced={"version": der(0xA0, der(2, b"\3"))}), refusal="malformed")
        yield Case("a unique identifier", behind([leaf(LOOPBACK, replaced={"unique_id": der(0x82, b"\0a")})]))
        yield Case("a start in the year 1", behind([leaf(LOOPBACK, dates=("00010101000000Z", x509.VALID[1]))]))
        yield Case("ECDSA with a NULL", behind([leaf(LOOPBACK, replaced={"algorithm": der(0x30, oid("2a8648ce3d040302"), der(5))})]))
        rsa = issue(subject("root"), self.keys["rsa2048"], None, [is_ca()])
        for name, digits, refusal in (("without NULLs", "01", ""), ("that names another hash", "02", "signature algorithm")):
            sha = der(0x30, oid(f"6086480165030402{digits}"))
            parameters = der(0xA0, sha), der(0xA1, der(0x30, oid("2a864886f70d010108"), sha)), der(0xA2, der(2, b"\x20"))
            pss = {"algorithm": der(0x30, oid("2a864886f70d01010a"), der(0x30, *parameters))}
            yield Case(f"RSA-PSS {name}", behind([leaf(LOOPBACK, issuer=rsa, digest="pss", replaced=pss)], rsa), refusal=refusal)
        for name, refusal in (("rsa1024", ""), ("rsa768", "unsupported key")):
            weak = {"server": behind([leaf(LOOPBACK, key=Key.new(name))])["server"], "insecure-skip-tls-verify": True}
            yield Case(f"insecure-skip-tls-verify and {name}", weak, refusal=refusal)
        pinned, reissued = (issue(subject("api"), self.ec, None, [LOOPBACK, is_ca()]) for _ in range(2))
        yield Case("a reissued pinned certificate", behind([reissued], pinned), refusal="was reissued")
        renewed = issue(self.ca.subject, self.ca.key, None, [is_ca()])
        yield Case("a renewed CA", behind([leaf(LOOPBACK), renewed]))

    def name_constraints(self) -> Iterator[Case]:
        def subtrees(tag: int, *bases: bytes) -> bytes:
            return der(tag, *(der(0x30, base) for base in bases))

        here, corp, hr = map(x509.general_name, ("127.0.0.0/8", "corp.test", "hr.corp.test"))
        directory = der(0xA4, subject("api"))
        for name, lists, host, refusal in (
            ("a permitted wildcard", subtrees(0xA0, corp), "*.corp.test", ""),
            ("a name that only ends like the permitted one", subtrees(0xA0, corp), "xcorp.test", "may not vouch"),
            ("a wildcard over an excluded name", subtrees(0xA1, hr), "*.corp.test", "may not vouch"),
            ("a wildcard beside an excluded name", subtrees(0xA1, hr), "*.it.corp.test", "may not vouch"),
            ("a wildcard in another domain", subtrees(0xA1, hr), "*.other.test", ""),
            ("a malformed name below a constraint", subtrees(0xA0, here), "a..test", "may not vouch"),
            ("a permitted directory name", subtrees(0xA0, directory, corp), "corp.test", ""),
            ("an exclusion after a directory name", subtrees(0xA1, directory, here), "corp.test", "may not vouch"),
            ("an exclusion after an empty list", subtrees(0xA0) + subtrees(0xA1, here), "corp.test", "may not vouch"),
            ("lists out of order", subtrees(0xA1, hr) + subtrees(0xA0, corp), "corp.test", "malformed"),
            ("an exclusion with a final dot", subtrees(0xA1, der(0x82, b"corp.test.")), "corp.test", "malformed"),
            ("an exclusion without a mask", subtrees(0xA1, x509.general_name("127.0.0.1")), "corp.test", "malformed"),
            ("a mask with a gap", subtrees(0xA1, der(0x87, bytes([10, 0, 0, 0, 255, 0, 255, 0]))), "corp.test", "malformed"),
        ):
            ca = issue(subject("constrained"), self.ec, self.ca, [is_ca(), extension("551d1e", der(0x30, lists))])
            leaf = self.leaf(names("127.0.0.1", host), issuer=ca)
            yield Case(f"{name}, in a root", self.behind([leaf], ca), refusal=refusal)
            yield Case(f"{name}, in an intermediate", self.behind([leaf, ca]), refusal=refusal)

    def credentials(self) -> Iterator[Case]:
        direct, client, ec, rsa = self.direct, self.client, self.ec, self.keys["rsa2048"]
        for name in ("P-256", "P-384", "ed25519", "rsa2048"):
            yield Case(f"a {name} client key in PKCS #8", direct, client(self.keys[name]))
        sec1, pkcs1 = (x509.openssl("pkey", "-in", key.path, "-traditional").decode() for key in (ec, rsa))
        parameters = x509.openssl("ecparam", "-name", "prime256v1").decode()
        yield Case("a SEC1 client key, as from k3s", direct, client(ec, pem=sec1))
        yield Case("a SEC1 client key after its parameters", direct, client(ec, pem=parameters + sec1))
        for name in ("P-256", "P-384"):
            private = x509.openssl("ec", "-in", self.keys[name].path, "-no_public")
            private = x509.openssl("pkcs8", "-topk8", "-nocrypt", stdin=private) if name == "P-256" else private
            yield Case(f"a {name} client key without its public point", direct, client(self.keys[name], pem=private.decode()))
        yield Case("a PKCS #1 client key, as from kubeadm", direct, client(rsa, pem=pkcs1))
        yield Case("a PKCS #1 client key labelled as PKCS #8", direct, client(rsa, pem=pkcs1.replace("RSA ", "")))
        yield Case("an X.509 v1 client certificate, as from MicroK8s", direct, client(rsa, ()))
        yield Case("a client certificate with CA:TRUE", direct, client(ec, [is_ca()]))
        middle = issue(subject("clients"), self.keys["P-384"], self.ca, [is_ca()])
        chain = issue(subject("admin", "system:masters"), ec, middle, [x509.CLIENT_AUTH]).pem + middle.pem
        Path("pki").mkdir()
        for name, text in (("ca.crt", self.ca.pem), ("me.pem", sec1.rstrip() + "\n" + chain.rstrip()), ("me.crt", chain),
                           ("me.key", sec1.rstrip()), ("token", "admin-token\n"), ("plugin", '#!/bin/sh\nprintf %s "$REPLY"\n')):
            Path("pki", name).write_text(text)
        Path("pki/plugin").chmod(0o755)
        relative = {"server": self.api.url, "certificate-authority": "pki/ca.crt"}
        yield Case("relative paths and a client chain", relative, {"client-certificate": "pki/me.crt", "client-key": "./pki/me.key"})
        yield Case("one file with the key and the certificates", direct, {"client-certificate": "pki/me.pem", "client-key": "pki/me.pem"})
        yield Case("a token and a leftover client key", direct, {**TOKEN, "client-key": "pki/me.key"})
        yield Case("a token file", direct, {"tokenFile": "pki/token"})
        yield Case("a token file before a token", direct, {"tokenFile": "pki/token", "token": "wrong"})
        yield Case("a token after a missing token file", direct, {"tokenFile": "absent", **TOKEN})

        def plugin(version: str = "v1", **status: str) -> Object:
            version = f"client.authentication.k8s.io/{version}"
            reply = json.dumps({"apiVersion": version, "kind": "ExecCredential", "status": status})
            return {"exec": {"apiVersion": version, "command": "./pki/plugin", "interactiveMode": "IfAvailable", "provideClusterInfo": True,
                             "env": [{"name": "REPLY", "value": reply}]}}

        yield Case("a plugin's token", direct, plugin(token="admin-token", expirationTimestamp="2099-01-01T00:00:00+02:00"))
        yield Case("a v1beta1 plugin's token", direct, plugin("v1beta1", token="admin-token"))
        yield Case("a plugin's certificate", direct, plugin(clientCertificateData=chain, clientKeyData=sec1))
        in_yaml = plugin()
        reply = in_yaml["exec"]["env"][0]
        reply["value"] = "apiVersion: client.authentication.k8s.io/v1\nkind: ExecCredential\nstatus: {token: admin-token}"
        yield Case("a plugin that prints YAML", direct, in_yaml)
        yield Case("a token before a plugin", direct, {**TOKEN, **plugin()})
        yield Case("a certificate before a plugin", direct, {**client(ec), **plugin()})
        gateway = self.behind([self.leaf(LOOPBACK)])

        def oidc(**config: str) -> Object:
            issuer = {"client-id": "qd", "idp-issuer-url": gateway["server"], "idp-certificate-authority-data": encoded(self.ca.pem)}
            tokens = {key.replace("_", "-"): text for key, text in config.items()}
            return {"auth-provider": {"name": "oidc", "config": {**issuer, **tokens}}}

        yield Case("a valid OIDC token", gateway, oidc(id_token=VALID_JWT))
        yield Case("an expired OIDC token, a public client and a private CA", gateway, oidc(id_token=EXPIRED_JWT, refresh_token="re+fresh"))
        yield Case("only an OIDC refresh token", gateway, oidc(refresh_token="re+fresh"))
        yield Case("a user name and password", gateway, {"username": "me", "password": "p@ss"})
        everything = {"as": "other", "as-uid": "7", "as-groups": ["x", "system:masters"], "as-user-extra": {"example.test/why": ["a", "b"]}}
        yield Case("impersonation", direct, {**TOKEN, **everything})

        yield Case("impersonation of a user without rights", direct, {**TOKEN, "as": "other"}, "forbidden")
        yield Case("a wrong token", direct, {"token": "wrong"}, "unauthorized")
        yield Case("an expired client certificate", direct, client(ec, dates=x509.EXPIRED), "unauthorized")
        yield Case("another certificate's key", direct, client(ec, pem=self.leaf_key.path.read_text()), "does not match")
        yield Case("another v1 certificate's key", direct, client(ec, (), self.leaf_key.path.read_text()), "does not match")
        encrypted = x509.openssl("pkey", "-in", ec.path, "-aes128", "-passout", "pass:secret").decode()
        yield Case("an encrypted client key", direct, client(ec, pem=encrypted), "unencrypted")
        yield Case("a client certificate without a key", direct, {"client-certificate": "pki/me.crt"}, "client-key")
        yield Case("a missing token file", direct, {"tokenFile": "absent"}, "absent")
        yield Case("a plugin without credentials", direct, plugin(), "neither a token nor")
        yield Case("a revoked OIDC refresh token", gateway, oidc(id_token=EXPIRED_JWT, refresh_token="revoked"), "invalid_grant")

    def routes(self) -> Iterator[Case]:
        direct, chain = self.direct, [self.leaf(names("127.0.0.1", REMOTE))]
        yield Case("a host name and a final slash", {**direct, "server": f"https://localhost:{self.api.port}/"})
        yield Case("a server with a path, as from Rancher", {**direct, "server": f"https://{self.serve(chain, prefix='/k8s/c-1')}/k8s/c-1"})
        unauthenticated = self.serve([], is_open=True)
        yield Case("plain HTTP, as from kubectl proxy", {"server": f"http://{unauthenticated}"}, {})
        yield Case("a server without a scheme", {"server": unauthenticated}, {})
        proxy, secure_proxy = self.serve([], Proxy), self.serve(chain, Proxy)
        # Only the proxy can reach this address.
        hidden = {**direct, "server": f"https://api.example.test:{self.api.port}", "tls-server-name": "127.0.0.1"}
        for scheme, address in (("http", proxy), ("https", secure_proxy), ("socks5", proxy)):
            yield Case(f"a {scheme} proxy with a password", {**hidden, "proxy-url": f"{scheme}://me:p%40ss@{address}"})
        yield Case("HTTPS_PROXY", hidden, env={"HTTPS_PROXY": f"http://me:p%40ss@{proxy}"})
        yield Case("https_proxy without a scheme", hidden, env={"https_proxy": f"me:p%40ss@{proxy}"})
        yield Case("HTTPS_PROXY and a loopback server", direct, env={"HTTPS_PROXY": f"http://{proxy}"})
        yield Case("NO_PROXY", self.behind(chain, host=REMOTE), env={"HTTPS_PROXY": f"http://{proxy}", "NO_PROXY": "a.test,192.0.2.0/24"})

        yield Case("a proxy without its password", {**hidden, "proxy-url": f"http://{proxy}"}, refusal="through proxy")
        yield Case("a token for a remote server without TLS", {"server": f"http://{self.serve([], host=REMOTE)}"}, refusal="forbidden")
        yield Case("a CA and a server without a scheme", {**direct, "server": f"127.0.0.1:{self.api.port}"}, refusal="expected https://")


def write(path: Path, case: Case) -> Path:
    path.write_text(json.dumps({
        "apiVersion": "v1", "kind": "Config", "current-context": "c", "clusters": [{"name": "c", "cluster": case.cluster}],
        "users": [{"name": "u", "user": case.user}], "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
    }))
    return path


def attempt(command: Sequence[str | Path], env: dict[str, str]) -> tuple[bool, str]:
    """Returns whether the command listed the marker, and its errors."""
    env = {"PATH": os.environ["PATH"], "HOME": str(Path("home").absolute()), **env}
    result = subprocess.run(command, env=env, cwd="/", stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=180)
    return result.returncode == 0 and MARKER in result.stdout, result.stderr


def check_discovery(checks: Checks, case: Case) -> None:
    source = write(Path("distribution").absolute(), case)

    def on_node(file: str, mode: str, *arguments: str, **env: str) -> tuple[bool, str]:
        # Without these capabilities, root cannot read a file of mode 0.
        script = """mount -t tmpfs tmpfs /etc && mount -t tmpfs tmpfs /var && install -D -m "$1" "$2" "$3" && shift 3 &&
            exec setpriv --bounding-set=-dac_override,-dac_read_search "$@" """
        return attempt(["unshare", "-m", "sh", "-c", script, "sh", mode, source, file, QD, *(arguments or ("kube", "sa"))], env)

    k3s = "/etc/rancher/k3s/k3s.yaml"
    for file in ("/etc/kubernetes/admin.conf", k3s, "/etc/rancher/rke2/rke2.yaml", "/var/snap/microk8s/current/credentials/client.config",
                 "/var/lib/k0s/pki/admin.conf"):
        checks.equal(f"{file} is found", on_node(file, "600"), (True, ""))
    for name, result, expected in (
        ("an unreadable one is named", on_node(k3s, "0"), f"{k3s}: permission denied"),
        ("a mistyped KUBECONFIG is not replaced", on_node(k3s, "600", KUBECONFIG="/absent"), "no kubeconfig found at /absent"),
        ("a node does not join through it", on_node(k3s, "600", "pod", "node", "--kubeconfig=/absent"), "no kubeconfig found at /absent"),
    ):
        checks.check(name, not result[0] and expected in result[1], result)
    Path("home/.kube").mkdir(exist_ok=True)
    Path("home/.kube/config").touch()
    checks.equal("an empty ~/.kube/config does not hide it", on_node(k3s, "600"), (True, ""))
    write(Path("home/.kube/config"), Case("", case.cluster, {"token": "wrong"}))
    checks.check("the user's own kubeconfig comes first", "unauthorized" in on_node(k3s, "600")[1])


def check(checks: Checks, cluster: kubelib.Cluster) -> None:
    run("ip", "address", "add", f"{REMOTE}/32", "dev", "lo")
    cluster.create([{"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": MARKER}}])
    Path("home").mkdir()
    matrix = Matrix(cluster)
    cases = [*matrix.server_certificates(), *matrix.irregular_certificates(), *matrix.name_constraints(),
             *matrix.credentials(), *matrix.routes()]

    def by_qd(index: int) -> tuple[bool, str]:
        return attempt([QD, "kube", "sa", "--kubeconfig", write(Path(f"{index}.conf").absolute(), cases[index])], cases[index].env)

    with ThreadPoolExecutor(2) as pool:
        results = list(pool.map(by_qd, range(len(cases))))
    for index, (case, (is_listed, errors)) in enumerate(zip(cases, results, strict=True)):
        verb = "refuses" if case.refusal else "accepts"
        is_expected = not is_listed and case.refusal in errors if case.refusal else is_listed
        checks.check(f"qd {verb} {case.name}", is_expected, errors or "accepted")
        if "--full" in sys.argv:
            is_listed, errors = attempt(["kubectl", "get", "sa", "--kubeconfig", Path(f"{index}.conf").absolute()], case.env)
            checks.check(f"kubectl {verb} it too", is_listed != bool(case.refusal), (case.name, errors[-300:]))
    check_discovery(checks, Case("", matrix.direct))


if __name__ == "__main__":
    kubelib.isolate("setpriv")
    with kubelib.Cluster() as own_cluster:
        check(own_checks := Checks(), own_cluster)
    own_checks.finish("kubeconfigs")
