"""The certificates in force, read anew as a whole, and what is wrong with others.

A connection keeps those that it began with. Its handshake is worked out on a thread: it
takes a millisecond or more, which those who are connected would wait otherwise.
"""

from __future__ import annotations

import os
import ssl
from asyncio import get_running_loop
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final, NamedTuple

from felixresp.config import TLS_PROTOCOLS, InvalidSetting, Settings
from felixresp.log import log_line
from felixresp.server.tls.session import HANDSHAKE, TLSSession

_VERSIONS: Final = dict(
    zip(TLS_PROTOCOLS, (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3), strict=True)
)
_CLIENTS_NEED: Final = {
    "yes": ssl.CERT_REQUIRED,
    "optional": ssl.CERT_OPTIONAL,
    "no": ssl.CERT_NONE,
}
_NO_FIT: Final = ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH")

_TOLD_S: Final = 60.0  # The log has one line a minute of each kind.

Receive = Callable[[], Awaitable[bytes]]
Send = Callable[[bytes], Awaitable[object]]


class Contexts(NamedTuple):
    for_clients: ssl.SSLContext
    for_servers: ssl.SSLContext  # This server passes clients on to another.


class Certificates:
    """Raises InvalidSetting where the settings name none that work."""

    def __init__(self, settings: Settings) -> None:
        self._contexts = read_contexts(settings)
        self._worker = ThreadPoolExecutor(1, "handshakes")
        self._told_s: dict[str, float] = {}

    def renew(self, settings: Settings) -> None:
        """The files may have changed; until they are right these stay in force."""
        try:
            self.take(read_contexts(settings))
        except InvalidSetting as error:
            log_line(f"the old certificates stay in force: {error}", "error")
        else:
            log_line(f"{settings.tls_cert_file} was read again", "info")

    def take(self, contexts: Contexts) -> None:
        """Whoever comes from now on has these."""
        self._contexts = contexts

    async def welcome(self, receive: Receive, send: Send) -> TLSSession:
        """Shake hands with a client. Raises OSError, and costs little for one that
        does not speak TLS."""
        data = await receive()
        if data[:1] != HANDSHAKE:
            raise ConnectionResetError
        tls = TLSSession(self._contexts.for_clients, at_server=True)
        try:
            return await self._shake(tls, data, receive, send)
        except ssl.SSLError as error:
            self._tell("clients that come with TLS are refused", error)
            raise

    async def reach(self, receive: Receive, send: Send) -> TLSSession:
        """Shake hands with a server. Raises OSError."""
        tls = TLSSession(self._contexts.for_servers, at_server=False)
        try:
            return await self._shake(tls, b"", receive, send)
        except ssl.SSLError as error:
            self._tell("the server that owns the data cannot be reached", error)
            raise

    async def _shake(
        self, tls: TLSSession, data: bytes, receive: Receive, send: Send
    ) -> TLSSession:
        loop = get_running_loop()
        while True:
            try:
                done = await loop.run_in_executor(self._worker, tls.shake, data)
            finally:
                if tls.must_send:  # Also why it failed.
                    await send(tls.seal(b""))
            if done:
                return tls
            data = await receive()
            if not data:
                raise ConnectionResetError

    def _tell(self, what: str, error: ssl.SSLError) -> None:
        now_s = get_running_loop().time()
        if now_s >= self._told_s.get(what, 0) + _TOLD_S:
            self._told_s[what] = now_s
            log_line(f"{what}: {_words(error)}")


def read_contexts(settings: Settings) -> Contexts:
    """Raises InvalidSetting, which says what to do. A certificate that clients will
    not take is named in the log: it may be one for tests."""
    if not settings.tls_cert_file:
        msg = "tls-port needs a certificate; pass --tls-cert-file and --tls-key-file"
        raise InvalidSetting(msg)
    knows_others = bool(settings.tls_ca_cert_file or settings.tls_ca_cert_dir)
    if settings.tls_auth_clients != "no" and not knows_others:
        msg = (
            "clients need certificates, and none can be checked; pass"
            " --tls-ca-cert-file, or --tls-auth-clients no"
        )
        raise InvalidSetting(msg)
    if settings.store and not knows_others:
        msg = "servers check each other's certificates; pass --tls-ca-cert-file"
        raise InvalidSetting(msg)
    for_clients = _context(ssl.PROTOCOL_TLS_SERVER, settings)
    for_clients.verify_mode = _CLIENTS_NEED[settings.tls_auth_clients]
    for_servers = _context(ssl.PROTOCOL_TLS_CLIENT, settings)
    if complaint := _complaint(for_clients, settings.tls_cert_file):
        log_line(f"clients may refuse {settings.tls_cert_file}: {complaint}")
    return Contexts(for_clients, for_servers)


def _context(side: int, settings: Settings) -> ssl.SSLContext:
    context = ssl.SSLContext(side)
    context.check_hostname = False  # Servers know each other by address only.
    context.options |= ssl.OP_NO_RENEGOTIATION
    versions = [_VERSIONS[name] for name in settings.tls_protocols.split()]
    if versions:
        context.minimum_version, context.maximum_version = versions[0], versions[-1]
    else:
        context.minimum_version = ssl.TLSVersion.TLSv1_2
    if settings.tls_ciphers:
        try:
            context.set_ciphers(settings.tls_ciphers)
        except ssl.SSLError:
            msg = "OpenSSL knows none of these ciphers; correct --tls-ciphers"
            raise InvalidSetting(msg) from None
    _load_own(context, settings)
    _load_authorities(context, settings)
    return context


def _load_own(context: ssl.SSLContext, settings: Settings) -> None:
    certificate = settings.tls_cert_file
    key = settings.tls_key_file or certificate  # One file may have both.
    _require_file(certificate, "tls-cert-file")
    _require_file(key, "tls-key-file")
    _trust(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), certificate, "tls-cert-file")
    try:
        # Without a password OpenSSL would ask for it at the terminal.
        context.load_cert_chain(certificate, key, settings.tls_key_file_pass)
    except ssl.SSLError as error:
        if error.reason in _NO_FIT:
            msg = (
                f"the key in {key} does not fit the certificate in {certificate}; pass"
                f" the --tls-key-file that belongs to it"
            )
        elif error.reason and "TOO_" in error.reason:
            msg = f"{certificate} is too weak ({_words(error)}); make a new one"
        else:
            msg = (
                f"{key} has no key that can be read; pass another --tls-key-file, or"
                f" the right --tls-key-file-pass"
            )
        raise InvalidSetting(msg) from None


def _load_authorities(context: ssl.SSLContext, settings: Settings) -> None:
    file, directory = settings.tls_ca_cert_file, settings.tls_ca_cert_dir
    if file:
        _require_file(file, "tls-ca-cert-file")
        _trust(context, file, "tls-ca-cert-file")
    if directory:
        try:
            os.listdir(directory)  # OpenSSL looks there later, and does not complain.
            context.load_verify_locations(capath=directory)
        except OSError as error:
            raise _unreadable(directory, "tls-ca-cert-dir", error) from None


def _trust(context: ssl.SSLContext, path: str, flag: str) -> None:
    try:
        context.load_verify_locations(path)
    except ssl.SSLError:
        msg = f"{path} has no certificate in PEM's form; pass another --{flag}"
        raise InvalidSetting(msg) from None


def _require_file(path: str, flag: str) -> None:
    """OpenSSL does not name the file that it cannot read."""
    try:
        with open(path, "rb"):
            pass
    except OSError as error:
        raise _unreadable(path, flag, error) from None


def _unreadable(path: str, flag: str, error: OSError) -> InvalidSetting:
    remedy = f"pass another --{flag}"
    if isinstance(error, PermissionError):
        remedy = "let the user read it that the server runs as"
    return InvalidSetting(f"cannot read {path}: {error.strerror}; {remedy}")


def _complaint(for_clients: ssl.SSLContext, certificate: str) -> str:
    """What a client says that trusts who made the certificate; for one, that its time
    is over. Raises InvalidSetting where no client can speak to this server."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.set_ciphers("ALL:@SECLEVEL=0")
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.load_verify_locations(certificate)
    client = TLSSession(context, at_server=False)
    server = TLSSession(for_clients, at_server=True)
    client.shake(b"")
    try:
        server.shake(client.seal(b""))
    except ssl.SSLError as error:
        msg = f"no client can connect ({_words(error)}); correct --tls-ciphers"
        raise InvalidSetting(msg) from None
    try:
        client.shake(server.seal(b""))
    except ssl.SSLCertVerificationError as error:
        return _words(error)
    return ""


def _words(error: ssl.SSLError) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        return str(error.verify_message)
    return (error.reason or str(error)).replace("_", " ").lower()
