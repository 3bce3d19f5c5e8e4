//! Delegation tokens (KIP-48): the nodes below `/delegation_token/tokens`. A token's HMAC is not
//! stored; brokers derive it from the ID.

use serde::{Deserialize, Serialize};

use super::{InvalidValue, decode, encode, entity_from_segment, entity_to_segment};
use crate::principal::Principal;

/// Times are wall time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DelegationToken {
    pub id: String,
    /// The principal of clients that log in with the token.
    pub owner: Principal,
    /// Who created it, perhaps for another owner (KIP-373).
    pub requester: Principal,
    pub renewers: Vec<Principal>,
    pub issued_at_ms: i64,
    pub expires_at_ms: i64,
    /// No renewal extends it beyond this.
    pub max_at_ms: i64,
    /// Whether the owner created it with a kind of login that has no groups. The owner of any other
    /// token may be in any group.
    pub has_no_groups: bool,
}

/// Kafka's JSON, in which principals are percent-encoded.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Stored {
    version: i32,
    owner: String,
    /// Since version 3.
    token_requester: Option<String>,
    renewers: Vec<String>,
    issue_timestamp: i64,
    max_timestamp: i64,
    expiry_timestamp: i64,
    token_id: String,
    /// Our addition.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_no_groups: bool,
}

impl DelegationToken {
    pub fn path(id: &str) -> String {
        format!("/delegation_token/tokens/{}", entity_to_segment(id))
    }

    pub fn has_expired(&self, now_ms: i64) -> bool {
        self.expires_at_ms.min(self.max_at_ms) < now_ms
    }

    /// Whether a principal may renew the token or expire it.
    pub fn is_managed_by(&self, principal: &Principal) -> bool {
        [&self.owner, &self.requester].contains(&principal) || self.renewers.contains(principal)
    }

    pub fn encode(&self) -> Vec<u8> {
        let text = |principal: &Principal| entity_to_segment(&principal.to_string());
        encode(&Stored {
            version: 3,
            owner: text(&self.owner),
            token_requester: Some(text(&self.requester)),
            renewers: self.renewers.iter().map(text).collect(),
            issue_timestamp: self.issued_at_ms,
            max_timestamp: self.max_at_ms,
            expiry_timestamp: self.expires_at_ms,
            token_id: self.id.clone(),
            has_no_groups: self.has_no_groups,
        })
    }

    pub fn decode(data: &[u8]) -> Result<Self, InvalidValue> {
        let stored: Stored = decode(data)?;
        let principal = |text: &String| {
            let parsed = entity_from_segment(text).and_then(|text| text.parse().ok());
            parsed.ok_or_else(|| InvalidValue::Content(format!("{text:?} is not a principal")))
        };
        Ok(Self {
            owner: principal(&stored.owner)?,
            requester: principal(stored.token_requester.as_ref().unwrap_or(&stored.owner))?,
            renewers: stored.renewers.iter().map(principal).collect::<Result<_, _>>()?,
            issued_at_ms: stored.issue_timestamp,
            expires_at_ms: stored.expiry_timestamp,
            max_at_ms: stored.max_timestamp,
            id: stored.token_id,
            has_no_groups: stored.has_no_groups,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::TreePath;
    use super::*;

    #[test]
    fn a_token_of_an_older_kafka_is_read_and_written_back() {
        let json = r#"{"version":2,"owner":"User%3Aalice","renewers":["User%3ACN%3Db"],
            "issueTimestamp":1,"maxTimestamp":9,"expiryTimestamp":5,"tokenId":"a-b"}"#;
        let token = DelegationToken::decode(json.as_bytes()).unwrap();
        assert_eq!(token.requester, Principal::user("alice"));
        assert!(token.is_managed_by(&Principal::user("CN=b")));
        assert_eq!((token.has_expired(5), token.has_expired(6)), (false, true));
        assert_eq!(DelegationToken::decode(&token.encode()).unwrap(), token);
        let path = TreePath::parse(&DelegationToken::path(&token.id));
        assert_eq!(path, Some(TreePath::DelegationToken(token.id)));
    }
}
