#!/usr/bin/env bash
# A job queue in Python: two workers share one partition, a failed job is tried again, and a bad one goes to a dead-letter topic.
. "$(dirname "$0")/../common.sh"
use_python
start_ottla

{
    ottla topics create jobs --partitions 1
    ottla topics create done --partitions 1
    ottla topics create dlq.jobs --partitions 1 --config errors.deadletterqueue.group.enable=true
    ottla configs set group workers share.auto.offset.reset=earliest share.redelivery.backoff.ms=500 share.delay.header=deliver-at \
        errors.deadletterqueue.topic.name=dlq.jobs errors.deadletterqueue.copy.record.enable=true
    echo '{"task": "send the reminder"}' | ottla produce jobs --header "deliver-at=$(($(date +%s) + 5))"
    printf '%s\n' '{"task": "resize the photo"}' '{"task": "call the bank", "failures": 1}' 'not a job' | ottla produce jobs
} >&2

for number in 1 2; do
    python worker.py 2>"$scratch/worker-$number.log" &
done

# Workers finish their jobs in any order.
show done 3 | sort
show dlq.jobs 1 --format 'dead letter: %s\n'
