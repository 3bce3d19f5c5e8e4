//! StreamsGroupTopologyDescriptionUpdate (key 93), version 0 (KIP-1331).
//!
//! Behaviour:
//! - Checks the client's rights, and answers UNSUPPORTED_VERSION, as a Kafka without a plug-in for
//!   descriptions does. Members send one only if a heartbeat has asked for it, which none does.
//!
//! Missing: a store for the descriptions. Kafka has only an interface for Java classes.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::streams_group_topology_description_update::{
    StreamsGroupTopologyDescriptionUpdateRequest as Request,
    StreamsGroupTopologyDescriptionUpdateResponse as Response,
};

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;

const NO_STORE: &str = "The broker has no streams group topology description plugin configured.";

pub(crate) fn handle(context: &Context, request: Request) -> Response {
    let (code, message) = if !context.offers_streams_groups() {
        (ErrorCode::UnsupportedVersion, None)
    } else if !context.is_authorized(Operation::Read, Resource::Group(&request.group_id)) {
        (ErrorCode::GroupAuthorizationFailed, None)
    } else {
        (ErrorCode::UnsupportedVersion, Some(NO_STORE.into()))
    };
    Response { error_code: code.code(), error_message: message, ..Response::default() }
}
