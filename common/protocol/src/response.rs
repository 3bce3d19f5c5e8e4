//! Encodes and decodes responses with their headers.

use bytes::Bytes;

use super::frame::EncodedFrame;
use super::messages::ApiKey;
pub use super::messages::ApiResponse;
use super::wire::{Reader, WireError, Writer};

/// Encodes a response as a frame, with its length. `version` is that of the request.
pub fn encode_response<R: ApiResponse>(
    version: i16,
    correlation_id: i32,
    response: &R,
) -> Result<EncodedFrame, WireError> {
    encode_with_errors(version, correlation_id, response).map(|(frame, _)| frame)
}

/// Like [`encode_response`], and returns the error codes at all levels of the response.
pub fn encode_with_errors<R: ApiResponse>(
    version: i16,
    correlation_id: i32,
    response: &R,
) -> Result<(EncodedFrame, Vec<i16>), WireError> {
    let mut writer = Writer::new();
    // Room for the length, which `finish` fills in.
    writer.i32(0);
    writer.i32(correlation_id);
    if R::KEY.response_header_version(version) >= 1 {
        writer.unknown_tagged_fields(&[])?;
    }
    response.encode(&mut writer, version)?;
    let errors = writer.take_errors();
    Ok((EncodedFrame::finish(writer)?, errors))
}

/// Decodes the header of a response to a request of `version`. Returns the correlation id.
pub fn decode_header(reader: &mut Reader, api_key: ApiKey, version: i16) -> Result<i32, WireError> {
    let correlation_id = reader.i32()?;
    if api_key.response_header_version(version) >= 1 {
        reader.unknown_tagged_fields()?;
    }
    Ok(correlation_id)
}

/// Decodes a response without its length. Returns the correlation id and the body.
pub fn decode_response<R: ApiResponse>(frame: Bytes, version: i16) -> Result<(i32, R), WireError> {
    let mut reader = Reader::new(frame);
    let correlation_id = decode_header(&mut reader, R::KEY, version)?;
    Ok((correlation_id, R::decode(&mut reader, version)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::api_versions::ApiVersionsResponse;
    use crate::messages::fetch::FetchResponse;
    use crate::messages::fetch::response::{FetchableTopicResponse, PartitionData};
    use crate::wire::{Records, Segment};

    #[test]
    fn the_header_of_api_versions_never_has_tagged_fields() {
        let frame = encode_response(4, 9, &ApiVersionsResponse::default()).unwrap();
        // Length and correlation id, directly followed by the error code.
        assert_eq!(frame.to_bytes().unwrap()[4..10], [0, 0, 0, 9, 0, 0]);
        let frame = encode_response(12, 9, &FetchResponse::default()).unwrap();
        assert_eq!(frame.to_bytes().unwrap()[4..9], [0, 0, 0, 9, 0]);
    }

    #[test]
    fn large_records_are_not_copied() {
        let records = Bytes::from(vec![7; 1 << 20]);
        let partition =
            PartitionData { records: Some(Records::Bytes(records.clone())), ..Default::default() };
        let topic = FetchableTopicResponse {
            topic: "t".into(),
            partitions: vec![partition],
            ..Default::default()
        };
        let response = FetchResponse { responses: vec![topic], ..Default::default() };
        let frame = encode_response(12, 9, &response).unwrap();
        let [Segment::Bytes(_), Segment::Bytes(sent), Segment::Bytes(_)] = &frame.segments[..]
        else {
            panic!("not three segments");
        };
        assert_eq!(sent.as_ptr(), records.as_ptr());
        assert_eq!(frame.size, frame.segments.iter().map(Segment::len).sum::<usize>());

        let bytes = frame.to_bytes().unwrap().slice(4..);
        let (correlation_id, decoded) = decode_response::<FetchResponse>(bytes, 12).unwrap();
        assert_eq!((correlation_id, decoded), (9, response));
    }
}
