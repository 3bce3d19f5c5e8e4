//! Deleted topics that the brokers keep in their trash. Only Ottla's brokers have one.

use ottla_common::kafka_client::ClientError;
use ottla_common::trash_requests::{RestoreOptions, TopicInTrash, TrashReply, TrashRequest};
use ottla_common::types::TopicId;
use ottla_protocol::error_code::ErrorCode;

use super::{Admin, check};

impl Admin {
    /// The deleted topics, oldest first; with a name, only those that had it.
    pub async fn deleted_topics(
        &self,
        name: Option<&str>,
    ) -> Result<Vec<TopicInTrash>, ClientError> {
        let request = TrashRequest::List { name: name.map(str::to_owned) };
        Ok(self.ask_trash("listing deleted topics", &request).await?.topics)
    }

    /// Brings a deleted topic back. Returns the partitions that may lack records.
    pub async fn restore_topic(
        &self,
        topic: &TopicInTrash,
        options: RestoreOptions,
    ) -> Result<Vec<i32>, ClientError> {
        let subject = format!("restoring topic {:?}", topic.name);
        let request = TrashRequest::Restore { id: topic.id, options };
        let restored = self.ask_trash(&subject, &request).await?.topics;
        Ok(restored.into_iter().flat_map(|topic| topic.incomplete).collect())
    }

    /// Removes a deleted topic from the trash.
    pub async fn purge_deleted_topic(&self, id: TopicId) -> Result<(), ClientError> {
        let subject = format!("purging the deleted topic {id}");
        self.ask_trash(&subject, &TrashRequest::Purge { id }).await.map(drop)
    }

    async fn ask_trash(
        &self,
        subject: &str,
        request: &TrashRequest,
    ) -> Result<TrashReply, ClientError> {
        let response = self.cluster.send_to_controller(&request.wrap()).await?;
        for refusal in &response.responses {
            check(subject, refusal.error_code, refusal.error_message.as_ref())?;
        }
        TrashReply::of(&response).ok_or_else(|| ClientError::Refused {
            subject: subject.to_owned(),
            code: ErrorCode::UnsupportedVersion,
            message: Some("the controller keeps no trash; it is too old, or not Ottla".to_owned()),
        })
    }
}
