#!/usr/bin/env bash
# Tests with pytest. The fixture in conftest.py starts the cluster.
. "$(dirname "$0")/../common.sh"
use_python
python -m pytest --quiet -p no:cacheprovider --basetemp "$scratch/pytest"
