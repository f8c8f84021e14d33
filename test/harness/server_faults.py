"""Finds what a healthy server never logs. Its log_line_prefix must contain " %e ", the SQLSTATE."""

import re

FAULTS = re.compile("|".join([
    r"was terminated by signal (?!9\b|3\b)",    # tests send SIGKILL and SIGQUIT themselves
    r"the sender process (?!was terminated)",   # it has hung, or broken its protocol
    r"^TRAP: ",                                 # a failed assertion
    r" PANIC: ",
    r" XX00\d .*\b(ERROR|FATAL): ",             # an internal error, or corrupted data
    r" WARNING: .*(\bleak\b|still referenced|still active|was not closed|non-empty SPI stack|you don't own a lock|"
    r"problem in alloc set|write past chunk end|while in \w+ state)",
]))


def faults_in(log_text):
    return [line for line in log_text.splitlines() if FAULTS.search(line)]
