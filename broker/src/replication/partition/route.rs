//! Decides where a producer's batch goes. Produce and the writer of dead letters both ask here.

use ottla_common::mirror::{MirrorState, StopReason};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::error_code::ErrorCode;

use super::leading::Leading;
use super::{AppendRefused, Partition};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// To this partition's log, which has checks of its own.
    Append,
    /// To the source of the mirror with this name.
    Forward(String),
    Refuse(AppendRefused),
}

impl Route {
    pub(crate) fn of(partition: &Partition, image: &MetadataImage, is_transactional: bool) -> Self {
        let name = &partition.topic_partition().topic;
        let Some(mirror) = image.mirrors.topic(name).filter(|mirror| !mirror.state.is_open())
        else {
            return Self::Append;
        };
        if !partition.leading().is_some_and(Leading::has_lease) {
            return Self::Refuse(ErrorCode::NotLeaderOrFollower.into());
        }
        if mirror.state != MirrorState::Mirroring {
            let text = format!("Topic {name} is being opened for writes.");
            return Self::Refuse(AppendRefused::because(ErrorCode::NotEnoughReplicas, text));
        }
        let forwards = image.mirrors.link(&mirror.link).is_some_and(|link| link.settings.forwards);
        let why_not = if !forwards {
            "which does not forward writes"
        } else if is_transactional {
            "and transactions cannot be forwarded"
        } else if mirror.stop == Some(StopReason::Recreated) {
            "whose source now has another topic of this name"
        } else {
            return Self::Forward(mirror.link.clone());
        };
        let text = format!(
            "Topic {name} is a read-only copy made by mirror {:?}, {why_not}. Write to the source \
             cluster, or open the topic with \"ottla mirror promote\".",
            mirror.link
        );
        Self::Refuse(AppendRefused::because(ErrorCode::PolicyViolation, text))
    }
}
