#!/usr/bin/env bash
# Ottla's own command line: each command is a new client.
# usage: first_calls.sh OTTLA HOST:PORT,…
set -euo pipefail
export OTTLA_BOOTSTRAP_SERVER=$2 OTTLA_COMMAND_CONFIG=${CLIENT_PROPERTIES:-}
ottla=$1 topic=first-$$
"$ottla" topics create "$topic-created" >/dev/null
echo one | "$ottla" produce "$topic"
echo two | "$ottla" produce "$topic" --transactional-id "$topic"
[ "$("$ottla" consume "$topic" --group "$topic" --from-beginning -n 2 | xargs)" = "one two" ]
[[ $("$ottla" groups list) = *"$topic"* ]]
"$ottla" quotas list >/dev/null
"$ottla" cluster status >/dev/null
