"""Runs a program as on a kernel with ipv6.disable=1, where socket(AF_INET6) fails: without_ipv6.py PROGRAM [ARG...]."""

import ctypes
import errno
import os
import socket
import struct
import sys

SYS_SOCKET = {"x86_64": 41, "aarch64": 198}[os.uname().machine]
PR_SET_SECCOMP, SECCOMP_MODE_FILTER = 22, 2
LOAD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
SYSCALL_NUMBER, FIRST_ARGUMENT = 0, 16
FAIL_WITH, ALLOW = 0x0005_0000, 0x7FFF_0000

# An instruction has an operation, the numbers of instructions to skip if true and if false, and an operand.
instructions = [
    (LOAD, 0, 0, SYSCALL_NUMBER),
    (JUMP_IF_EQUAL, 0, 3, SYS_SOCKET),
    (LOAD, 0, 0, FIRST_ARGUMENT),
    (JUMP_IF_EQUAL, 0, 1, socket.AF_INET6),
    (RETURN, 0, 0, FAIL_WITH | errno.EAFNOSUPPORT),
    (RETURN, 0, 0, ALLOW),
]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *fields) for fields in instructions))
program = struct.pack("HP", len(instructions), ctypes.addressof(code))
if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, program) != 0:
    raise OSError(ctypes.get_errno(), "cannot install the seccomp filter")
os.execvp(sys.argv[1], sys.argv[1:])
