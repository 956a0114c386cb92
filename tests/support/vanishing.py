"""Make a socket's machine seem to vanish, on Linux."""

import ctypes
import fcntl
import socket
import struct
import termios

from tests.support.waiting import until

_SO_ATTACH_FILTER, _SO_DETACH_FILTER = 26, 27
_DROP_ALL = struct.pack("HBBI", 6, 0, 0, 0)  # One BPF instruction: return 0.


def vanish(sock):
    """From now on it drops every packet, and sends no reset."""
    # It would go on retransmitting what is not acknowledged yet.
    until(lambda: fcntl.ioctl(sock, termios.TIOCOUTQ, bytes(4)) == bytes(4))
    code = ctypes.create_string_buffer(_DROP_ALL)
    program = struct.pack("HP", 1, ctypes.addressof(code))
    sock.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, program)


def reappear(sock):
    sock.setsockopt(socket.SOL_SOCKET, _SO_DETACH_FILTER, 0)
