#!/usr/bin/env bash
# A test with JUnit. OttlaExtension starts the cluster.
. "$(dirname "$0")/../common.sh"
maven test -Dbuild.folder="$build" -DargLine="${jvm_flags[*]} -Dorg.slf4j.simpleLogger.defaultLogLevel=error"
