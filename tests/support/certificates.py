"""Certificates for tests, made with openssl: an authority, and whom it vouches for."""

from __future__ import annotations

import socket
import ssl
import subprocess
from pathlib import Path
from typing import NamedTuple

from felixresp.server.tls.session import TLSSession
from tests.support.needs import require
from tests.support.server_process import HOST

_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")


class Identity(NamedTuple):
    certificate: Path
    key: Path


class Authority:
    def __init__(self, directory: Path, name: str = "authority") -> None:
        self._directory = directory
        self.file, self._key = directory / f"{name}.crt", directory / f"{name}.key"
        files = "-keyout", self._key, "-out", self.file
        # Python refuses other authorities from 3.13 on.
        is_for = "-subj", f"/CN={name}", "-addext", "keyUsage=critical,keyCertSign"
        run_openssl("req", "-x509", *_KEY, *files, *is_for)

    def issue(self, name: str) -> Identity:
        """Files with these names are replaced."""
        certificate, key = (self._directory / f"{name}.{x}" for x in ("crt", "key"))
        is_for = "-subj", f"/CN={name}", "-addext", f"subjectAltName=IP:{HOST}"
        by = (
            "-CA",
            self.file,
            "-CAkey",
            self._key,
            "-addext",
            "basicConstraints=CA:FALSE",
        )
        files = "-keyout", key, "-out", certificate
        run_openssl("req", "-x509", *_KEY, *is_for, *by, *files)
        return Identity(certificate, key)

    def expire(self, identity: Identity) -> None:
        """Its time is over since yesterday."""
        request = identity.key.with_suffix(".csr")
        words = "-key", identity.key, "-subj", "/CN=expired", "-out", request
        run_openssl("req", "-new", *words)
        files = "-in", request, "-out", identity.certificate
        by = "-CA", self.file, "-CAkey", self._key, "-CAcreateserial"
        run_openssl("x509", "-req", *files, *by, "-days", -1)

    def flags(self, identity: Identity) -> tuple[str, ...]:
        """The server's, beside its port."""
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


def shake_hands(sock: socket.socket, context: ssl.SSLContext) -> TLSSession:
    """For what ssl.SSLSocket cannot do: to end one way only."""
    context.check_hostname = False
    tunnel = TLSSession(context, server_side=False)
    done = tunnel.handshake(b"")
    while not done:
        sock.sendall(tunnel.encrypt(b""))
        done = tunnel.handshake(sock.recv(65536))
    return tunnel


def run_openssl(*words: object) -> None:
    require("openssl")
    subprocess.run(["openssl", *map(str, words)], check=True, capture_output=True)
