#!/usr/bin/env python3
"""Compares `qd worker dev` with workerd on a Hono application and on cases for the web APIs: status, headers and body."""

from __future__ import annotations

import base64
import hashlib
import hmac
import json
import os
import random
import sys
from collections.abc import Iterator
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.worker import workerlib
from real.lib.containerlib import Checks, run
from real.worker.workerlib import Request

SECRET = b"a secret for this test"
JSON = {"Content-Type": "application/json"}
FORM = {"Content-Type": "application/x-www-form-urlencoded"}
MULTIPART = {"Content-Type": "multipart/form-data; boundary=----boundary"}
# Prints `[algorithm, JWK, PEM, token]` for a new key pair of each kind.
SIGN_TOKENS = """
const crypto = require("crypto"), encode = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");
const rsa = crypto.generateKeyPairSync("rsa", { modulusLength: 2048 });
console.log(JSON.stringify([
  ["RS256", "sha256", rsa], ["RS512", "sha512", rsa],
  ["PS256", "sha256", rsa, { padding: crypto.constants.RSA_PKCS1_PSS_PADDING, saltLength: 32 }],
  ["ES256", "sha256", crypto.generateKeyPairSync("ec", { namedCurve: "P-256" })],
  ["ES384", "sha384", crypto.generateKeyPairSync("ec", { namedCurve: "P-384" })],
  ["EdDSA", null, crypto.generateKeyPairSync("ed25519")],
].map(([alg, hash, { publicKey, privateKey }, options]) => {
  const signed = `${encode({ alg, typ: "JWT" })}.${encode({ sub: "ada" })}`;
  const signature = crypto.sign(hash, Buffer.from(signed), { key: privateKey, dsaEncoding: "ieee-p1363", ...options });
  const pem = publicKey.export({ format: "pem", type: "spki" });
  return [alg, publicKey.export({ format: "jwk" }), pem, `${signed}.${signature.toString("base64url")}`];
})));
"""

# A name, the status that shows that the case exercises what it names, and the request.
Case = tuple[str, int, Request]


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def token(secret: bytes, **claims: object) -> str:
    signed = ".".join(base64url(json.dumps(part).encode()) for part in ({"alg": "HS256", "typ": "JWT"}, claims))
    return f"{signed}.{base64url(hmac.digest(secret, signed.encode(), 'sha256'))}"


def bearer(value: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {value}"}


def multipart(*parts: tuple[str, bytes]) -> bytes:
    """Encodes parts, each given as the rest of its headers after `form-data; ` and its content."""
    encoded = (f"------boundary\r\nContent-Disposition: form-data; {head}\r\n\r\n".encode() + data + b"\r\n" for head, data in parts)
    return b"".join(encoded) + b"------boundary--\r\n"


def plain_cases() -> Iterator[Case]:
    paths = {
        200: ["/", "/users/7/posts", "/users/7/posts/caf%C3%A9%2F", "/files/a/b%20c.txt", "/query?a=1&a=2&b=x+y&c=%E2%82%AC&d=%",
              "/api/v1/items", "/api/v1/items?pretty", "/mounted/inner", "/etag", "/secure", "/jwt/sign/HS256", "/jwt/sign/HS512",
              "/compress/text", "/stream/text", "/stream/pipe", "/stream/events", "/stream/error", "/html?name=%3Cb%3E%26", "/jsx",
              "/jsx/stream"],
        202: ["/later"],
        204: ["/status/204", "/cookies/set"],
        301: ["/redirect", "/api/v1/items/"],
        304: ["/status/304"],
        307: ["/redirect/standard"],
        401: ["/basic", "/bearer", "/jwt"],
        404: ["/users/x/posts", "/method"],
        418: ["/error/http"],
        500: ["/error/thrown"],
        504: ["/error/timeout"],
    }
    for status, group in paths.items():
        yield from ((f"GET {path}", status, Request(path)) for path in group)
    yield from ((f"HEAD {path}", 200, Request(path, "HEAD")) for path in ("/", "/stream/text"))
    yield from ((method, 200, Request("/method", method)) for method in ("PUT", "PATCH", "DELETE"))


def body_cases() -> Iterator[Case]:
    noise = random.Random(1).randbytes(1 << 20)
    upload = multipart(('name="title"', "ünï\r\ncode".encode()), ('name="tag"', b"a"), ('name="tag"', b""),
                       ('name="file"; filename="näme.bin"\r\nContent-Type: application/octet-stream', noise))
    cases: list[tuple[str, int, str, dict[str, str], bytes | list[bytes]]] = [
        ("JSON", 201, "/json", JSON, '{"a":[1,2.5,null,1e21],"é":"\\ud83d\\ude00"}'.encode()),
        ("invalid JSON", 500, "/json", JSON, b"{"),
        ("invalid UTF-8", 200, "/text", {}, b"a\xff\xe2\x82"),
        ("an empty body", 200, "/text", {}, b""),
        ("a binary body", 200, "/binary", {}, noise),
        ("a chunked body", 200, "/binary", {}, [b"one", noise[:70000], b"three"]),
        ("a blob", 200, "/blob", {"Content-Type": "image/png"}, noise[:100]),
        ("a body passed through", 200, "/echo", {}, [b"one", b"two"]),
        ("a URL-encoded form", 200, "/form", FORM, b"a=1&a=2&b%5B%5D=%C3%A9+x"),
        ("an upload", 200, "/form", MULTIPART, upload),
        ("a truncated upload", 500, "/form", MULTIPART, upload[:500]),
        ("validated JSON", 200, "/valid/json", JSON, b'{"name":"ada"}'),
        ("rejected JSON", 422, "/valid/json", JSON, b"{}"),
        ("a validated form", 200, "/valid/form", MULTIPART, multipart(('name="name"', b"ada"))),
        ("a body within the limit", 200, "/limited", {}, [b"short"]),
        ("a body over the limit", 413, "/limited", {}, b"x" * 17),
        ("a chunked body over the limit", 413, "/limited", {}, [b"x" * 17]),
        ("a form from this origin", 200, "/csrf", {**FORM, "Origin": f"http://{workerlib.HOST}"}, b""),
        ("a form from another origin", 403, "/csrf", {**FORM, "Origin": "http://other.test"}, b""),
        ("a method override", 200, "/override", FORM, b"_method=DELETE"),
    ]
    yield from ((name, status, Request(path, "POST", headers, body)) for name, status, path, headers, body in cases)


def header_cases() -> Iterator[Case]:
    signature = base64.b64encode(hmac.digest(SECRET, b"value", "sha256")).decode()
    cases: list[tuple[str, int, str, dict[str, str]]] = [
        ("a request header", 200, "/header", {"X-Value": "a, b"}),
        ("language negotiation", 200, "/language", {"Accept-Language": "fr, de;q=0.8, en;q=0.5"}),
        ("cookies", 200, "/cookies", {"Cookie": 'a=1; b="two"; c=%C3%BC'}),
        ("signed cookies", 200, "/cookies/signed", {"Cookie": f"good=value.{signature}; bad=other.{signature}"}),
        ("CORS", 200, "/cors", {"Origin": "https://app.test"}),
        ("CORS from another origin", 200, "/cors", {"Origin": "https://other.test"}),
        ("a matching ETag", 304, "/etag", {"If-None-Match": f'"{hashlib.sha1(b"tagged").hexdigest()}"'}),
        ("basic authentication", 200, "/basic", {"Authorization": f"Basic {base64.b64encode('ada:pässword'.encode()).decode()}"}),
        ("a wrong password", 401, "/basic", {"Authorization": "Basic YWRhOng="}),
        ("a bearer token", 200, "/bearer", bearer("token")),
        ("a wrong bearer token", 401, "/bearer", bearer("other")),
        ("a JWT", 200, "/jwt", bearer(token(SECRET, sub="adä"))),
        ("an expired JWT", 401, "/jwt", bearer(token(SECRET, exp=1))),
        ("a JWT with another secret", 401, "/jwt", bearer(token(b"other", sub="ada"))),
        ("gzip", 200, "/compress/text", {"Accept-Encoding": "gzip"}),
        ("deflate", 200, "/compress/text", {"Accept-Encoding": "deflate"}),
        ("a compressed stream", 200, "/compress/stream", {"Accept-Encoding": "gzip"}),
    ]
    yield from ((name, status, Request(path, headers=headers)) for name, status, path, headers in cases)
    preflight = {"Origin": "https://app.test", "Access-Control-Request-Method": "PUT", "Access-Control-Request-Headers": "x-a, x-b"}
    yield "a CORS preflight", 204, Request("/cors", "OPTIONS", preflight)


def public_key_cases() -> Iterator[Case]:
    for algorithm, jwk, pem, valid in json.loads(run("node", "-e", SIGN_TOKENS).stdout):
        header, _, signature = valid.split(".")
        altered = f"{header}.{base64url(b'{}')}.{signature}"
        for what, status, key, value in (("a JWK", 200, jwk, valid), ("PEM", 200, pem, valid), ("altered claims", 401, jwk, altered)):
            options = json.dumps({"secret": key, "alg": algorithm}).encode()
            yield f"{algorithm} with {what}", status, Request("/jwt/public", "POST", bearer(value), options)


def main() -> None:
    workerlib.isolate()
    checks = Checks()

    def compare(ours: workerlib.Server, peer: workerlib.Server, case: Case, *ignore: str) -> None:
        name, status, request = case
        response = ours.send(request)
        found = workerlib.differences(response, peer.send(request), ignore)
        checks.check(name, response.status == status and not found, "".join(found) or f"both returned {response.status}")

    project = workerlib.project("hono")
    with workerlib.qd(project) as ours, workerlib.workerd(workerlib.bundle(project / "index.jsx")) as peer:
        for case in (*plain_cases(), *body_cases(), *header_cases(), *public_key_cases()):
            compare(ours, peer, case)
        compare(ours, peer, ("a request ID", 200, Request("/id")), "x-request-id")

    project = workerlib.project("web")
    # Workers always run in UTC. wrangler achieves that by setting TZ for workerd.
    os.environ["TZ"] = "EST5"
    ours = workerlib.qd(project)
    os.environ["TZ"] = "UTC"
    with ours, workerlib.workerd(workerlib.bundle(project / "index.js")) as peer:
        for name in peer.send(Request("/")).json():
            # Like wrangler, and unlike plain workerd, qd does not send gzip to a client that refuses it.
            compare(ours, peer, (name, 200, Request(f"/{name}", headers={"Accept-Encoding": "gzip"})))
        fixed = Request("/bodyFixedLength")
        checks.equal("a fixed Content-Length", ours.send(fixed).header("content-length"), peer.send(fixed).header("content-length"))
    checks.finish("worker peers")


if __name__ == "__main__":
    main()
