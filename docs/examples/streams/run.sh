#!/usr/bin/env bash
# A word count in Kafka Streams. It is killed while it works, and still counts each word once.
. "$(dirname "$0")/../common.sh"
use_java
start_ottla

start_word_count() {
    "${java[@]}" -Djava.io.tmpdir="$scratch" WordCount "$scratch/state" >>"$scratch/streams.log" 2>&1 &
    word_count=$!
}

# Waits for the updates of so many words, and prints the last count of each.
counts() { # WORDS
    show word-counts "$1" --keys | awk '{ count[$1] = $2 } END { for (word in count) print word, count[word] }' | sort
}

ottla topics create lines --partitions 2 >&2
ottla topics create word-counts --partitions 2 --config cleanup.policy=compact >&2
start_word_count

echo "After one line:"
echo "To be or not to be" | ottla produce lines --quiet
counts 6

echo "After 999 more, kill -9 and a restart:"
for _ in $(seq 999); do echo "To be or not to be"; done | ottla produce lines --quiet
# Without --committed, this returns as soon as a transaction has written to the topic.
ottla consume word-counts --from-beginning --max-records 7 --timeout-ms 180000 >/dev/null
kill -9 "$word_count"
wait "$word_count" 2>/dev/null || true
start_word_count
counts 6000
