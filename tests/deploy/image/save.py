"""Saves the images for the node of `../chart/node.py` in the file that the argument names."""

import sys

from containers import IMAGE, docker

# The second version is for an upgrade. The last image holds a pod's namespaces.
VARIANTS = {"ottla:1": "LABEL version=1", "ottla:2": "LABEL version=2", "pause:1": 'ENTRYPOINT ["sleep", "infinity"]'}

for variant, line in VARIANTS.items():
    docker("build", "--network", "none", "--tag", f"registry.example/{variant}", "-", text=f"FROM {IMAGE}\n{line}\n")
docker("save", "--output", sys.argv[1], *(f"registry.example/{variant}" for variant in VARIANTS))
