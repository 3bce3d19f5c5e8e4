//! Serves the requests of operators. The broker that receives one writes to the tree itself, and
//! asks its [`peers`] about the partitions and groups that they lead.
//!
//! [`links`] are created and changed; a [`promotion`] drains topics, and [`opening`] seals and
//! opens them, with or without one; [`status`] merges the brokers' [`reports`], each with its
//! part of the [`comparison`].

mod comparison;
mod links;
mod opening;
pub(super) mod peers;
mod promotion;
pub(super) mod reports;
mod status;

use std::sync::Arc;

use ottla_common::cluster_tree::{MirrorLink, MirroredTopic};
use ottla_common::mirror::requests::{MirrorReply, MirrorRequest};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::ErrorCode;

use super::Mirrors;
use crate::admin::AdminError;

impl Mirrors {
    /// The caller has authorized the request.
    pub(crate) async fn serve(
        self: &Arc<Self>,
        request: MirrorRequest,
    ) -> Result<MirrorReply, AdminError> {
        let done = |()| MirrorReply::default();
        let affected = |names: Vec<Arc<str>>| MirrorReply {
            topics: names.iter().map(ToString::to_string).collect(),
            ..MirrorReply::default()
        };
        match request {
            MirrorRequest::Describe { name, partitions } => {
                self.describe(name, partitions, false).await
            }
            MirrorRequest::Check { name } => self.describe(Some(name), false, true).await,
            MirrorRequest::List => Ok(self.list()),
            MirrorRequest::Create { name, settings, reverse } => {
                self.create(&name, settings, reverse).await.map(affected)
            }
            MirrorRequest::Alter { name, change } => self.alter(&name, change).await.map(done),
            MirrorRequest::Pause { name } => self.set_paused(&name, true).await.map(done),
            MirrorRequest::Resume { name } => self.resume(&name).await.map(done),
            MirrorRequest::Delete { name } => self.delete(&name).await.map(done),
            MirrorRequest::AwaitReady { name, topics, limits } => {
                self.ready_promotion(&name, &topics, limits).await.map(drop).map(done)
            }
            MirrorRequest::Promote { name, topics, limits } => {
                self.promote(&name, &topics, limits).await
            }
            MirrorRequest::Failover { name, topics } => self.fail_over(&name, &topics).await,
            MirrorRequest::Recopy { name, topics, from_start } => {
                self.recopy(&name, &topics, from_start).await.map(affected)
            }
        }
    }
}

fn invalid(text: impl Into<String>) -> AdminError {
    AdminError::new(ErrorCode::InvalidRequest, text)
}

/// The request does not fit the state of the link or its topics.
fn not_now(text: impl Into<String>) -> AdminError {
    AdminError::new(ErrorCode::PolicyViolation, text)
}

fn timed_out(text: impl Into<String>) -> AdminError {
    AdminError::new(ErrorCode::RequestTimedOut, text)
}

fn no_link(name: &str) -> AdminError {
    let text = format!("There is no mirror {name:?}. \"ottla mirror status\" shows all.");
    AdminError::new(ErrorCode::ResourceNotFound, text)
}

fn link_in(image: &MetadataImage, name: &str) -> Result<Arc<MirrorLink>, AdminError> {
    image.mirrors.link(name).cloned().ok_or_else(|| no_link(name))
}

/// Those of the named topics, or of all topics of the link, that `is_wanted`.
fn select(
    image: &MetadataImage,
    link: &str,
    names: &[String],
    is_wanted: impl Fn(&MirroredTopic) -> bool,
) -> Result<Vec<Arc<str>>, AdminError> {
    let is_foreign =
        |name: &&String| image.mirrors.topic(name).is_none_or(|mirror| mirror.link != link);
    if let Some(name) = names.iter().find(is_foreign) {
        let text = format!("Topic {name:?} does not belong to mirror {link:?}.");
        return Err(AdminError::new(ErrorCode::UnknownTopicOrPartition, text));
    }
    let topics = image.mirrors.topics_of(link).filter(|(name, mirror)| {
        is_wanted(mirror) && (names.is_empty() || names.iter().any(|named| **named == ***name))
    });
    Ok(topics.map(|(name, _)| Arc::clone(name)).collect())
}

/// A broker of an older version would write to a copy in an epoch of its own.
fn check_brokers(image: &MetadataImage) -> Result<(), AdminError> {
    let Some(id) = image.mirrors.unaware_brokers.first() else { return Ok(()) };
    let text = format!("Broker {id} runs a version that knows no mirrors. Upgrade it first.");
    Err(AdminError::new(ErrorCode::UnsupportedVersion, text))
}
