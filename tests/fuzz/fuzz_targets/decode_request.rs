//! Decodes a frame as a broker does: the header, then the body by API key and version. A decoded
//! message must be the same after it was encoded and decoded again.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use ottla_protocol::messages;
use ottla_protocol::messages::ApiKey;
use ottla_protocol::request::decode_header;
use ottla_protocol::wire::{Decode, Encode, Reader};

fn round_trip<T: Decode + Encode>(reader: &mut Reader, version: i16) {
    let Ok(message) = T::decode(reader, version) else { return };
    let bytes = message.to_bytes(version).expect("a decoded message can be encoded");
    let again = T::decode(&mut Reader::new(bytes.clone()), version).expect("and decoded again");
    assert_eq!(again.to_bytes(version).expect("and encoded"), bytes);
}

macro_rules! by_key {
    ($(($name:ident, $module:ident, $request:ident, $response:ident))*) => {
        fn decode_body(key: ApiKey, version: i16, reader: &mut Reader) {
            match key {
                $(ApiKey::$name => {
                    round_trip::<messages::$module::$request>(reader, version);
                })*
            }
        }
    };
}

ottla_protocol::for_each_api!(by_key);

fuzz_target!(|data: &[u8]| {
    let mut reader = Reader::new(Bytes::copy_from_slice(data));
    let Ok(header) = decode_header(&mut reader) else { return };
    // An ApiVersions request of an unknown version has a valid header, but no body to decode.
    if !header.unsupported_api_versions {
        decode_body(header.api_key, header.api_version, &mut reader);
    }
});
