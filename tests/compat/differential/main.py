"""Runs random sequences on a running Apache Kafka and a running Ottla. `run.sh` starts both and calls this."""

import argparse
import random
import sys
import uuid
from contextlib import closing

from broker import Broker
from client import Client
from report import Report
from sequence import Sequence


def main() -> int:
    parser = argparse.ArgumentParser(prog="run.sh FOLDER", description="Compare Ottla with Apache Kafka on random requests")
    parser.add_argument("--seed", type=int, default=random.randrange(10**9), help="the first sequence's seed (default: random)")
    parser.add_argument("--sequences", type=int, default=40, help="the number of sequences, with consecutive seeds (default: 40)")
    parser.add_argument("--verbose", action="store_true", help="print the steps of every failure, not only the first of a kind")
    for name in "--kafka", "--ottla", "--command":
        parser.add_argument(name, required=True, help=argparse.SUPPRESS)
    arguments = parser.parse_args()

    print(f"seed {arguments.seed}, {arguments.sequences} sequences")
    report = Report(arguments.command, arguments.verbose)
    for seed in range(arguments.seed, arguments.seed + arguments.sequences):
        # A broker that keeps running may see a seed again.
        topic = f"differential-{seed}-{uuid.uuid4().hex[:8]}"
        with closing(Broker(arguments.kafka, topic)) as kafka, closing(Broker(arguments.ottla, topic)) as ottla:
            sequence = Sequence(seed, Client(kafka), Client(ottla), report)
            try:
                sequence.run()
            except (AssertionError, OSError) as error:
                report.failure(seed, f"the sequence stops with {type(error).__name__}", [*sequence.steps, str(error)])
    return 0 if report.summarize(arguments.sequences) else 1


if __name__ == "__main__":
    sys.exit(main())
