"""Starts and stops servers for the tests that are written in Python. `tests/harness/python` runs a script with this
package on its path.

    process     one server process, and waiting for conditions
    local       servers on the loopback interface: `ottla dev`, Apache Kafka, or any number of coordinators and brokers
    ensemble    three coordinators that are configured as in the manual
    adoption    a Kafka cluster whose folders, files and ports Ottla's brokers take over
    groups      `ottla dev` for the tests of consumer groups
    cluster     three coordinators and three brokers for fault tests, on a `network`, optionally `secure`
    mirrors     a Kafka and an Ottla cluster, and a mirror between them
    health      checks that a cluster serves everything if `ottla cluster health` passes
    growth      checks that every partition takes writes
    load        the load generator of the fault tests
    registry    a client of the schema registry
    realm       a Kerberos realm with a real KDC
    bucket      MinIO, behind the `bucket_proxy` that injects faults
    ceph        Ceph's S3 gateway
    mock_s3     a bucket in memory, for millions of objects
    sts         a mock of the service that exchanges a web identity for temporary keys
    s3          signatures, and a client that looks into a bucket
    power_cut   disks that lose what was not synced
    isolation   a private loopback interface on which servers can be cut off, and folders in memory
    machines    hosts on a private network, each with its own addresses, and a name server
    shares      a FUSE file system with the restrictions of NFS or SMB
    ports       free ports
"""

from .process import Failed, Process, until

__all__ = ["Failed", "Process", "until"]
