"""A certificate authority for tests, and the certificates that it issues."""

from __future__ import annotations

import socket
import ssl
import subprocess
from pathlib import Path
from typing import NamedTuple

import redis

from felixresp.server.tls.session import TLSSession
from tests.support.needs import require
from tests.support.server_process import HOST

_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")
# Older releases of redis-py cannot turn off Python's strict rules for certificates.
CAN_RELAX_RULES = int(redis.__version__.split(".")[0]) >= 7


class Identity(NamedTuple):
    certificate: Path
    key: Path


class Authority:
    def __init__(
        self, directory: Path, name: str = "authority", *, is_strict: bool = True
    ) -> None:
        """Python's strict rules refuse an authority that is not ``is_strict``."""
        self._directory = directory
        self.file, self._key = directory / f"{name}.crt", directory / f"{name}.key"
        files = "-keyout", self._key, "-out", self.file
        usage = ("-addext", "keyUsage=critical,keyCertSign") if is_strict else ()
        run_openssl("req", "-x509", *_KEY, *files, "-subj", f"/CN={name}", *usage)

    def issue(self, name: str, *, for_clients: bool = True) -> Identity:
        """Files with these names are replaced."""
        certificate, key = (self._directory / f"{name}.{x}" for x in ("crt", "key"))
        subject = "-subj", f"/CN={name}", "-addext", f"subjectAltName=IP:{HOST}"
        issuer = (
            "-CA",
            self.file,
            "-CAkey",
            self._key,
            "-addext",
            "basicConstraints=CA:FALSE",
        )
        usage = () if for_clients else ("-addext", "extendedKeyUsage=serverAuth")
        files = "-keyout", key, "-out", certificate
        run_openssl("req", "-x509", *_KEY, *subject, *issuer, *usage, *files)
        return Identity(certificate, key)

    def expire(self, identity: Identity) -> None:
        """Replace the certificate with one that expired long ago.
        Before OpenSSL 3.4 only `openssl ca` takes dates."""
        request = identity.key.with_suffix(".csr")
        words = "-key", identity.key, "-subj", "/CN=expired", "-out", request
        run_openssl("req", "-new", *words)
        files = "-in", request, "-out", identity.certificate
        config, issued = self._directory / "ca.cnf", self._directory / "issued"
        issued.write_text("")
        config.write_text(
            f"[ca]\ndefault_ca = ca\ndatabase = {issued}\nrand_serial = yes\n"
            "default_md = sha256\npolicy = names\n[names]\ncommonName = supplied\n"
        )
        setup = "-config", config, "-outdir", self._directory
        issuer = "-cert", self.file, "-keyfile", self._key
        dates = "-startdate", "200101000000Z", "-enddate", "200102000000Z"
        run_openssl("ca", "-batch", "-notext", *setup, *files, *issuer, *dates)

    def flags(self, identity: Identity) -> tuple[str, ...]:
        """The TLS flags of a server, except --tls-port."""
        return (
            "--tls-cert-file",
            str(identity.certificate),
            "--tls-key-file",
            str(identity.key),
            "--tls-ca-cert-file",
            str(self.file),
        )

    def client(self, identity: Identity | None = None) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=str(self.file))
        if identity is not None:
            context.load_cert_chain(*identity)
        return context


def tls_handshake(sock: socket.socket, context: ssl.SSLContext) -> TLSSession:
    """A TLS client that can half-close, which ssl.SSLSocket cannot."""
    context.check_hostname = False
    session = TLSSession(context, server_side=False)
    done = session.handshake(b"")
    while not done:
        sock.sendall(session.encrypt(b""))
        done = session.handshake(sock.recv(65536))
    return session


def run_openssl(*words: object) -> None:
    require("openssl")
    subprocess.run(["openssl", *map(str, words)], check=True, capture_output=True)
