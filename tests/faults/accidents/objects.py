"""Accidents of one object in the bucket, and of the whole bucket."""

import glob
import json
import os

from .accident import Accident, replace
from .files import FileAccident
from .ledger import TIERED
from .site import BROKERS, BUCKET


class ObjectAccident(FileAccident):
    def undo(self, site, template):
        replace(site.path(self.place), os.path.join(template.data, self.place))


class Unmounted(Accident):
    """An empty folder stands in the bucket's place."""

    is_temporary = True

    def apply(self, site, template, chance):
        os.rename(site.path(BUCKET), site.path("elsewhere"))
        os.mkdir(site.path(BUCKET))

    def undo(self, site, template):
        site.stop(BROKERS)
        os.rename(site.path(BUCKET), site.path("mount-point"))
        os.rename(site.path("elsewhere"), site.path(BUCKET))


def accidents(template):
    topic_id = json.loads(template.tree[f"/brokers/topics/{TIERED}"][0])["topic_id"]
    targets = {"owner": "owners/*/0*", "tail": "clusters/*/tails/*", "tree": "clusters/*/tree/*",
               "piece": f"clusters/*/topics/{topic_id}/0/*.log", "manifest": f"clusters/*/topics/{topic_id}/0/manifests/*"}
    for target, pattern in targets.items():
        for path in sorted(glob.glob(os.path.join(template.data, BUCKET, pattern))):
            for name in "removed", "emptied", "bit-flipped", "cut-short":
                yield ObjectAccident(f"{BUCKET}/{target}", name, os.path.relpath(path, template.data), Accident.server)
    yield Unmounted(f"{BUCKET}/", "unmounted", BUCKET)
