//! Encodes and decodes requests with their headers, and detects unsupported versions.

use super::frame::EncodedFrame;
use super::messages::ApiKey;
pub use super::messages::ApiRequest;
use super::messages::records::request_header;
use super::wire::{Encode, KafkaString, Reader, UnknownTaggedField, WireError, Writer};

#[derive(Clone, Debug, PartialEq)]
pub struct RequestHeader {
    pub api_key: ApiKey,
    pub api_version: i16,
    /// The response repeats it.
    pub correlation_id: i32,
    /// The client's `client.id`.
    pub client_id: Option<KafkaString>,
    pub unknown_tagged_fields: Vec<UnknownTaggedField>,
    /// Set for an ApiVersions request of a version that the schema does not have. Its body must not
    /// be decoded; the response is error 35 (UNSUPPORTED_VERSION) in a body of version 0 that lists
    /// at least the supported range of ApiVersions (KIP-511). The connection stays open.
    pub unsupported_api_versions: bool,
}

/// Decodes the header of a request and leaves the reader at the body.
///
/// Fails on an unknown API key, and on an unsupported version of any API but ApiVersions. The
/// caller must then close the connection.
pub fn decode_header(reader: &mut Reader) -> Result<RequestHeader, WireError> {
    let (key, api_version) = (reader.i16()?, reader.i16()?);
    let api_key = ApiKey::try_from(key)?;
    let unsupported = !api_key.has_version(api_version);
    if unsupported && api_key != ApiKey::ApiVersions {
        return Err(WireError::UnsupportedVersion(api_key.name(), api_version));
    }
    let correlation_id = reader.i32()?;
    let mut header = RequestHeader {
        api_key,
        api_version,
        correlation_id,
        client_id: None,
        unknown_tagged_fields: Vec::new(),
        unsupported_api_versions: unsupported,
    };
    if unsupported {
        // The rest may have an unknown format, and none of it is needed.
        return Ok(header);
    }
    // Never in the compact form, so that any broker can read every header up to here (KIP-511).
    header.client_id = reader.nullable_string(false)?;
    if api_key.request_header_version(api_version) >= 2 {
        header.unknown_tagged_fields = reader.unknown_tagged_fields()?;
    }
    Ok(header)
}

/// Encodes a request as a frame, with its length.
pub fn encode_request<R: ApiRequest>(
    version: i16,
    correlation_id: i32,
    client_id: Option<&KafkaString>,
    request: &R,
) -> Result<EncodedFrame, WireError> {
    let header = request_header::RequestHeader {
        request_api_key: R::KEY.code(),
        request_api_version: version,
        correlation_id,
        client_id: client_id.cloned(),
        unknown_tagged_fields: Vec::new(),
    };
    let mut writer = Writer::new();
    // Room for the length, which `finish` fills in.
    writer.i32(0);
    header.encode(&mut writer, R::KEY.request_header_version(version))?;
    request.encode(&mut writer, version)?;
    EncodedFrame::finish(writer)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::messages::api_versions::ApiVersionsRequest;
    use crate::messages::heartbeat::HeartbeatRequest;
    use crate::wire::Decode;

    fn encoded<R: ApiRequest>(version: i16, request: &R) -> Bytes {
        let client_id = KafkaString::from("a client");
        let frame = encode_request(version, 7, Some(&client_id), request).unwrap();
        frame.to_bytes().unwrap().slice(4..)
    }

    #[test]
    fn requests_survive_a_round_trip() {
        let request = HeartbeatRequest { group_id: "g".into(), ..Default::default() };
        for version in HeartbeatRequest::MIN_VERSION..=HeartbeatRequest::MAX_VERSION {
            let mut reader = Reader::new(encoded(version, &request));
            let header = decode_header(&mut reader).unwrap();
            assert_eq!((header.api_key, header.api_version), (ApiKey::Heartbeat, version));
            assert_eq!(header.correlation_id, 7);
            assert_eq!(header.client_id.as_deref(), Some("a client"));
            assert_eq!(HeartbeatRequest::decode(&mut reader, version), Ok(request.clone()));
            assert_eq!(reader.remaining(), 0);
        }
    }

    #[test]
    fn an_unsupported_version_of_api_versions_is_not_a_malformed_request() {
        let mut bytes = encoded(5, &ApiVersionsRequest::default()).to_vec();
        bytes[2..4].copy_from_slice(&99i16.to_be_bytes());
        let header = decode_header(&mut Reader::new(bytes.clone().into())).unwrap();
        assert!(header.unsupported_api_versions);
        assert_eq!((header.api_version, header.correlation_id), (99, 7));

        bytes[..2].copy_from_slice(&ApiKey::Fetch.code().to_be_bytes());
        let error = decode_header(&mut Reader::new(bytes.clone().into())).unwrap_err();
        assert_eq!(error, WireError::UnsupportedVersion("Fetch", 99));

        bytes[..2].copy_from_slice(&4i16.to_be_bytes());
        let error = decode_header(&mut Reader::new(bytes.into())).unwrap_err();
        assert_eq!(error, WireError::UnknownApiKey(4));
    }
}
