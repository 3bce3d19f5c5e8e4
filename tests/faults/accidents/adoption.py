"""Begins the template's cluster as an adoption, so that the files and znodes of `ottla adopt` are among the targets."""

import os

from .site import BROKERS, COORDINATOR

# The other brokers keep the files of a new folder.
BROKER = "broker-2"
CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"


def adopt(site):
    """Takes over a Kafka without topics that has used the coordinator as its ZooKeeper."""
    site.start_and_wait(COORDINATOR)
    with site.tree() as client:
        client.create("/cluster/id", f'{{"version":"1","id":"{CLUSTER_ID}"}}'.encode(), makepath=True)
    os.makedirs(site.path(BROKER))
    for name, text in {"meta.properties": f"#\n#A date\nversion=0\nbroker.id={BROKERS[BROKER]}\ncluster.id={CLUSTER_ID}\n",
                       ".kafka_cleanshutdown": ""}.items():
        with open(os.path.join(site.path(BROKER), name), "w") as file:
            file.write(text)
    site.run("adopt", "--config", site.command(BROKER)[-1], "--zookeeper", site.coordinators)
    site.run("adopt", "confirm", "--force")
    with site.tree() as client:
        # The cases are to run at the default levels, not at those of ZooKeeper mode.
        client.delete("/features")
