#!/usr/bin/env python3
"""Runs a command under a seccomp filter that forbids io_uring, as Docker's default profile does.

    tests/seccomp.py cargo test --profile checked --test node
    tests/seccomp.py --only io_uring_register distdb start

The filter holds for the command and all of its children. Without --only it also refuses other calls of Docker's list that a
database might make: those for NUMA placement, BPF, performance counters and keys. It needs no privileges.
"""

import argparse
import ctypes
import errno
import os
import platform
import signal
import struct

IO_URING = {"io_uring_setup": 425, "io_uring_enter": 426, "io_uring_register": 427}
# By architecture: its AUDIT_ARCH, and the numbers of mbind, set_mempolicy, get_mempolicy, migrate_pages, move_pages, add_key,
# request_key, keyctl, perf_event_open, bpf and userfaultfd.
ARCHITECTURES = {
    "x86_64": (0xC000003E, [237, 238, 239, 256, 279, 248, 249, 250, 298, 321, 323]),
    "aarch64": (0xC00000B7, [235, 237, 236, 238, 239, 217, 218, 219, 241, 280, 282]),
}

LOAD_WORD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
NUMBER_OFFSET, ARCHITECTURE_OFFSET = 0, 4
ALLOW, FAIL, KILL = 0x7FFF0000, 0x00050000 | errno.EPERM, 0x80000000
PR_SET_SECCOMP, PR_SET_NO_NEW_PRIVS, SECCOMP_MODE_FILTER = 22, 38, 2


def program(architecture: int, calls: list[int], action: int) -> list[bytes]:
    """Classic BPF that answers `calls` with `action`, and allows all others."""
    steps = [(LOAD_WORD, 0, 0, ARCHITECTURE_OFFSET), (JUMP_IF_EQUAL, 1, 0, architecture), (RETURN, 0, 0, ALLOW)]
    steps.append((LOAD_WORD, 0, 0, NUMBER_OFFSET))
    for call in calls:
        steps += [(JUMP_IF_EQUAL, 0, 1, call), (RETURN, 0, 0, action)]
    steps.append((RETURN, 0, 0, ALLOW))
    return [struct.pack("HBBI", *step) for step in steps]


def install(steps: list[bytes]) -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    code = ctypes.create_string_buffer(b"".join(steps))
    header = ctypes.create_string_buffer(struct.pack("HP", len(steps), ctypes.addressof(code)))
    for words in [(PR_SET_NO_NEW_PRIVS, 1, 0), (PR_SET_SECCOMP, SECCOMP_MODE_FILTER, ctypes.addressof(header))]:
        if libc.prctl(*map(ctypes.c_ulong, (*words, 0, 0))) != 0:
            raise OSError(ctypes.get_errno(), "cannot install the seccomp filter")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", choices=IO_URING, action="append", help="forbid only this call; can be repeated")
    parser.add_argument("--kill", action="store_true", help="kill the process instead of failing the call with EPERM")
    parser.add_argument("program")
    parser.add_argument("arguments", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    architecture, others = ARCHITECTURES[platform.machine()]
    calls = [IO_URING[name] for name in options.only] if options.only else [*IO_URING.values(), *others]
    install(program(architecture, calls, KILL if options.kill else FAIL))
    # Python ignores these, and the command would inherit that.
    for number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_DFL)
    os.execvp(options.program, [options.program, *options.arguments])


if __name__ == "__main__":
    main()
