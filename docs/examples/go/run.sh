#!/usr/bin/env bash
# A producer and a consumer in Go, with franz-go.
. "$(dirname "$0")/../common.sh"
need go "install Go 1.26 or later"
go build -buildvcs=false -o "$build/" ./producer ./consumer
start_ottla

ottla topics create orders --partitions 3 >&2
"$build/producer"
# Records keep their order within a partition. Partitions arrive in any order.
"$build/consumer" -n 3 | sort -s -k 2,2
