//! Tests of coordinator members and brokers that run in this process or as processes of their own
//! and talk over real sockets. The files are in groups: `t05_` data of earlier builds, `t10_`
//! `ottla dev` and the command line, `t20_` the coordinator and its client, `t30_` the Kafka
//! client, `t40_` the controller, `t50_` start, import and recovery, `t60_` changes of the
//! ensemble's members, `t70_` several brokers: replication, reassignment, log directories,
//! configuration and quotas, `t80_` monitoring, TLS and logins.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod t05_released_data;
mod t10_dev;
mod t15_open_files;
mod t20_coordination_client;
mod t30_kafka_client;
mod t32_records;
mod t40_campaign;
mod t42_resignation;
mod t43_registration;
mod t44_restored_tree;
mod t45_names;
mod t50_coordinator;
mod t52_import;
mod t55_start;
mod t58_recovery;
mod t60_members;
mod t70_replication;
mod t71_lost_coordinators;
mod t72_good_copies;
mod t74_answered_changes;
mod t75_movements;
mod t76_log_dirs;
mod t77_dynamic_configs;
mod t78_quotas;
mod t79_operators;
mod t80_monitoring;
mod t85_tls;
mod t87_coordinator_login;
