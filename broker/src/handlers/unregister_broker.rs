//! UnregisterBroker (key 64), version 0.
//!
//! Behaviour:
//! - Removes what is stored about a broker that will not return. Its registration ended with its
//!   session; what remains is the record of its log directories, with which it would detect a lost
//!   one.
//! - If nothing is stored about the broker: BROKER_ID_NOT_REGISTERED.
//! - If the broker is alive, or in the ISR or ELR of a partition: INVALID_REQUEST. Kafka removes
//!   such brokers too. A live one then stops working, and one in an ISR or ELR may have the only
//!   copy of some records.
//!
//! Missing: nothing.

use ottla_common::types::BrokerId;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::unregister_broker::{
    UnregisterBrokerRequest, UnregisterBrokerResponse,
};
use serde_json::json;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;

pub(crate) async fn handle(
    context: Context,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    if !context.is_authorized(Operation::Alter, Resource::Cluster) {
        return UnregisterBrokerResponse {
            error_code: ErrorCode::ClusterAuthorizationFailed.code(),
            ..UnregisterBrokerResponse::default()
        };
    }
    match context.parts.admin.unregister_broker(BrokerId(request.broker_id)).await {
        Ok(()) => {
            let details = || json!({"broker": request.broker_id});
            context.audit(Operation::Alter, Resource::Cluster, details);
            UnregisterBrokerResponse::default()
        }
        Err(error) => UnregisterBrokerResponse {
            error_code: error.code.code(),
            error_message: Some(error.message.into()),
            ..UnregisterBrokerResponse::default()
        },
    }
}
