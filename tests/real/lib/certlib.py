"""X.509 certificates with any version, dates and extensions, which `openssl req` cannot all produce. openssl only signs."""

import ipaddress
import itertools
import ssl
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

VALID = ("200101000000Z", "490101000000Z")
EXPIRED = ("200101000000Z", "210101000000Z")
FUTURE = ("480101000000Z", "490101000000Z")
# The object identifiers of signature algorithms, by the key's type and the hash.
ALGORITHMS = {
    ("ec", "sha1"): "2a8648ce3d0401", ("ec", "sha256"): "2a8648ce3d040302", ("ec", "sha384"): "2a8648ce3d040303",
    ("ec", "sha512"): "2a8648ce3d040304", ("rsa", "sha256"): "2a864886f70d01010b", ("rsa", "sha512"): "2a864886f70d01010d",
    ("ed25519", "sha256"): "2b6570",
}
SERIALS = itertools.count(1)


def openssl(*arguments: str | Path, stdin: bytes = b"") -> bytes:
    return subprocess.run(["openssl", *arguments], input=stdin, check=True, capture_output=True).stdout


def der(tag: int, *parts: bytes) -> bytes:
    body = b"".join(parts)
    size = len(body).to_bytes(1 if len(body) < 256 else 2, "big")
    return bytes([tag]) + (size if len(body) < 128 else bytes([0x80 + len(size)]) + size) + body


def oid(digits: str) -> bytes:
    return der(6, bytes.fromhex(digits))


def extension(identifier: str, value: bytes, critical: bool = False) -> bytes:
    return der(0x30, oid(identifier), der(1, b"\xff") if critical else b"", der(4, value))


def general_name(text: str) -> bytes:
    if not text[0].isdigit() and ":" not in text:
        return der(0x82, text.encode())
    network = ipaddress.ip_network(text)
    return der(0x87, network.network_address.packed, network.netmask.packed if "/" in text else b"")


def names(*hosts: str) -> bytes:
    return extension("551d11", der(0x30, *map(general_name, hosts)))


def is_ca(path_length: int | None = None) -> bytes:
    return extension("551d13", der(0x30, der(1, b"\xff"), b"" if path_length is None else der(2, bytes([path_length]))), True)


def constraint(name: str, excluded: bool = False) -> bytes:
    return extension("551d1e", der(0x30, der(0xA1 if excluded else 0xA0, der(0x30, general_name(name)))), True)


NOT_CA = extension("551d13", der(0x30), True)
SERVER_AUTH, CLIENT_AUTH = (extension("551d25", der(0x30, oid(f"2b060105050703{n}"))) for n in ("01", "02"))
ANY_USAGE = extension("551d25", der(0x30, oid("551d2500")))
SIGNS_DATA_ONLY = extension("551d0f", der(3, b"\x07\x80"), True)
UNKNOWN_CRITICAL = extension("2a0304", der(5), True)


@dataclass
class Key:
    path: Path
    kind: str
    public: bytes

    @staticmethod
    def read(path: Path, kind: str) -> "Key":
        return Key(path, kind, openssl("pkey", "-in", path, "-pubout", "-outform", "DER"))

    @staticmethod
    def new(name: str) -> "Key":
        """Generates a key such as `P-256`, `rsa2048` or `ed25519`, as PKCS #8 in the current directory."""
        kind = "ec" if name.startswith("P-") else "rsa" if name.startswith("rsa") else name
        options = {"ec": ["-pkeyopt", f"ec_paramgen_curve:{name}"], "rsa": ["-pkeyopt", f"rsa_keygen_bits:{name[3:]}"]}
        path = Path(f"{next(SERIALS)}.key").absolute()
        openssl("genpkey", "-algorithm", kind, *options.get(kind, []), "-out", path)
        return Key.read(path, kind)

    def sign(self, body: bytes, digest: str) -> bytes:
        if self.kind == "ed25519":
            Path("body").write_bytes(body)
            return openssl("pkeyutl", "-sign", "-rawin", "-inkey", self.path, "-in", "body")
        pss = ["-sha256", "-sigopt", "rsa_padding_mode:pss", "-sigopt", "rsa_pss_saltlen:32"]
        return openssl("dgst", *(pss if digest == "pss" else [f"-{digest}"]), "-sign", self.path, stdin=body)

    def algorithm(self, digest: str) -> bytes:
        if digest == "pss":
            sha256 = der(0x30, oid("608648016503040201"), der(5))
            parameters = der(0xA0, sha256), der(0xA1, der(0x30, oid("2a864886f70d010108"), sha256)), der(0xA2, der(2, b"\x20"))
            return der(0x30, oid("2a864886f70d01010a"), der(0x30, *parameters))
        return der(0x30, oid(ALGORITHMS[self.kind, digest]), der(5) if self.kind == "rsa" else b"")


def subject(common_name: str, group: str = "") -> bytes:
    parts = (("55040a", group), ("550403", common_name))
    return der(0x30, *(der(0x31, der(0x30, oid(kind), der(12, text.encode()))) for kind, text in parts if text))


@dataclass
class Certificate:
    subject: bytes
    key: Key
    pem: str


def issue(name: bytes, key: Key, issuer: Certificate | None, extensions: Sequence[bytes], dates: tuple[str, str] = VALID,
          digest: str = "sha256", replaced: dict[str, bytes] | None = None) -> Certificate:
    """Returns a certificate, which is self-signed without `issuer`, and of version 1 without extensions.

    `replaced` has encoded fields to use instead of the regular ones.
    """
    signer = issuer.key if issuer else key
    fields = {
        "version": der(0xA0, der(2, b"\2")) if extensions else b"", "serial": der(2, (0x1000 + next(SERIALS)).to_bytes(2, "big")),
        "algorithm": signer.algorithm(digest), "issuer": issuer.subject if issuer else name,
        "dates": der(0x30, *(der(23 if len(date) < 15 else 24, date.encode()) for date in dates)), "subject": name, "key": key.public,
        "unique_id": b"", "extensions": der(0xA3, der(0x30, *extensions)) if extensions else b"",
    }
    fields |= replaced or {}
    body = der(0x30, *fields.values())
    signed = der(0x30, body, fields["algorithm"], der(3, b"\0", signer.sign(body, digest)))
    return Certificate(name, key, ssl.DER_cert_to_PEM_cert(signed))
