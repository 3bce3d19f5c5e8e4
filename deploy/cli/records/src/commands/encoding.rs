//! The values of `--key-encoding` and `--value-encoding`.

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
pub(crate) use ottla_operations::record_text::Encoding;

pub(super) fn encodings() -> impl TypedValueParser<Value = Encoding> {
    let values = Encoding::ALL.map(|encoding| match encoding {
        Encoding::Text => PossibleValue::new(encoding.name()).alias("raw"),
        _ => PossibleValue::new(encoding.name()),
    });
    PossibleValuesParser::new(values).map(|name| Encoding::from_name(&name).unwrap_or_default())
}
