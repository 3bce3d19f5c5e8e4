//! Ottla's own configs of tiered storage and of the backup.

use super::Valid::*;
use super::config_keys;

const CREDENTIALS: &[&str] = &["static", "environment", "web-identity", "container", "instance"];

config_keys! {
    pub(crate) const BUCKET: OttlaOptional;
    Boolean "bucket.backup.enable" = "true", Any, ReadOnly, Works:
        "Whether all topics and the metadata are backed up to the bucket, not only tiered topics.";
    Long "bucket.backup.interval.ms" = "5000", Between(50, 3_600_000), ReadOnly, Works:
        "Time between two uploads of the newest records and metadata: what a restore may lack.";
    Password "bucket.backup.password" = null, Any, ReadOnly, Works:
        "Encrypts users, tokens and mirrors in the backup; without it they are left out.";
    Long "bucket.cache.bytes" = "134217728", AtLeast(8_388_608), ReadOnly, Works:
        "Memory for records that were read from the bucket, or are read ahead.";
    Long "bucket.delete.delay.ms" = "600000", AtLeast(0), ReadOnly, Works:
        "Time for which an object stays after its last use, for readers that still need it.";
    Int "bucket.object.bytes" = "16777216", Between(1024, 268_435_456), ReadOnly, Works:
        "Size at which a partition's new records become an object. Uploads hold up to 16 of them.";
    Long "bucket.object.ms" = "900000", AtLeast(1), ReadOnly, Works:
        "Longest time before a partition's new records become an object, however few they are.";
    String "bucket.s3.access.key.id" = null, Any, ReadOnly, Works:
        "Access key, for bucket.s3.credentials=static.";
    String "bucket.s3.addressing" = null, OneOf(&["path", "virtual-hosted"]), ReadOnly, Works:
        "Where requests name the bucket; by default in the host for amazon, else in the path.";
    Boolean "bucket.s3.checksum.enable" = "true", Any, ReadOnly, Works:
        "Whether uploads have x-amz-checksum-sha256. Object Lock needs it; some stores refuse it.";
    String "bucket.s3.credentials" = null, OneOf(CREDENTIALS), ReadOnly, Works:
        "Where the keys for S3 come from. Required for S3; no other source is tried.";
    String "bucket.s3.encryption" = null, OneOf(&["sse-s3", "sse-kms"]), ReadOnly, Works:
        "Server-side encryption that each upload asks for; by default the bucket's own applies.";
    String "bucket.s3.endpoint" = null, Any, ReadOnly, Works:
        "Required for S3: amazon, or the URL of a server that is compatible, such as MinIO.";
    String "bucket.s3.kms.key.id" = null, Any, ReadOnly, Works:
        "ID, alias or ARN of the key for bucket.s3.encryption=sse-kms; by default the server's.";
    String "bucket.s3.region" = "us-east-1", Any, ReadOnly, Works:
        "Region of the bucket.";
    Password "bucket.s3.secret.access.key" = null, Any, ReadOnly, Works:
        "Secret key, for bucket.s3.credentials=static.";
    String "bucket.s3.truststore.location" = null, Any, ReadOnly, Works:
        "PEM file with the authorities of the endpoint's certificate; by default the system's.";
    String "bucket.url" = null, Any, ReadOnly, Works:
        "s3://BUCKET/PREFIX, or a directory that all brokers share. Off if not set.";
}

config_keys! {
    pub(crate) const TOPIC_BUCKET: OttlaOptional;
    Boolean "remote.log.download.on.disable" = "false", Any, ClusterWide, Works:
        "Whether tiering may be switched off by downloading all records to the brokers' disks.";
}
