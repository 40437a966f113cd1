"""The eventstore command."""

import os
import signal
import subprocess
import sys

from . import _PROGRAM


def main() -> None:
    if os.name == "nt":  # there, exec does not wait for the program
        signal.signal(signal.SIGINT, lambda *_: None)  # the console sends Ctrl+C to the program too
        sys.exit(subprocess.call([_PROGRAM, *sys.argv[1:]]))
    os.execv(_PROGRAM, [_PROGRAM, *sys.argv[1:]])
