//! Integration tests, built as a single binary with one module per feature.
//!
//! A module that has only slow tests needs the feature `slow-tests`, so that `.ci/run` does not compile it.

// Some helpers serve only those modules.
#![cfg_attr(not(feature = "slow-tests"), allow(dead_code, unused_imports))]

mod access;
mod acl;
mod any_worker;
mod apply;
mod backend;
mod bad_input;
mod bad_records;
mod broker_rejections;
mod brokers;
mod callbacks;
mod commands;
#[cfg(feature = "slow-tests")]
mod compaction;
mod conditions;
#[cfg(feature = "slow-tests")]
mod damaged_records;
mod dlq;
mod doctor;
mod documentation;
mod embedded;
mod environment;
mod exactly_once;
mod expressions;
mod extensions;
mod failover;
mod golden;
mod guards;
#[cfg(feature = "slow-tests")]
mod guides;
mod health;
mod history;
mod https;
#[cfg(feature = "iceberg")]
mod iceberg;
mod installed_plugins;
mod internal_topics;
mod java;
mod java_parity;
mod jdbc;
mod kafka_client;
mod kills;
#[cfg(feature = "slow-tests")]
mod lag;
mod lifecycle;
mod limits;
mod listeners;
mod log_files;
mod loggers;
mod logins;
#[cfg(feature = "mirror")]
mod mirror;
#[cfg(feature = "mirror")]
mod mirror_command;
mod monitoring;
mod mysql_cdc;
mod no_transactions;
#[cfg(feature = "object-store")]
mod object_restore;
#[cfg(all(feature = "s3", feature = "azure", feature = "hdfs"))]
mod object_store;
mod offset_changes;
#[cfg(feature = "slow-tests")]
mod old_message_format;
#[cfg(feature = "slow-tests")]
mod own_worker;
mod plugin_settings;
mod plugins;
mod postgres_cdc;
mod programs;
mod providers;
mod quickstart;
mod records_over_rest;
mod rest;
mod rest_queries;
mod scenarios;
mod schema_registry;
mod secure;
mod settings_effects;
#[cfg(feature = "slow-tests")]
mod shared_consumers;
mod sinks;
mod stalls;
mod standalone;
mod storage;
mod supervision;
mod support;
mod takeover;
mod tap;
mod tidy;
mod topic_creation;
mod topics;
mod transform;
#[cfg(feature = "slow-tests")]
mod truncation;
#[cfg(feature = "slow-tests")]
mod upgrade;
mod vectors;
mod workers;
