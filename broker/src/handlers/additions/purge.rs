//! Deletes topics without keeping them in the trash. Permissions and errors are those of
//! DeleteTopics.

use ottla_protocol::messages::delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse};

use crate::handlers::delete_topics::delete_all;
use crate::handlers::shared::context::Context;

pub(super) async fn handle(context: Context, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
    delete_all(context, request, true).await
}
