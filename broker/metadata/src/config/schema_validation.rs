//! The topic configs that make a broker check records against the schema registry. They have no
//! defaults for a whole broker, so a topic's own settings say everything.

use super::Overrides;

/// How the subject of a record's schema is named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubjectStrategy {
    /// `{topic}-key` or `{topic}-value`.
    Topic,
    /// The name of the record's type.
    Record,
    /// `{topic}-{name of the record's type}`.
    TopicRecord,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SchemaValidation {
    /// `None` if keys are not checked.
    pub key: Option<SubjectStrategy>,
    /// `None` if values are not checked.
    pub value: Option<SubjectStrategy>,
    /// Whether the data must fit its schema, besides naming one that is registered.
    pub checks_payloads: bool,
    /// Whether records that fail are only logged and counted.
    pub only_warns: bool,
}

impl SchemaValidation {
    /// `None` if validation is off. Called for each topic of each produce request.
    pub fn of(topic: &Overrides) -> Option<Self> {
        let text = |key: &str| topic.get(key).map_or("", |text| text.trim());
        let is_on = |key: &str| text(key).eq_ignore_ascii_case("true");
        let side = |switch: &str, strategy: &str| {
            is_on(switch).then(|| match text(strategy).rsplit('.').next() {
                Some("RecordNameStrategy") => SubjectStrategy::Record,
                Some("TopicRecordNameStrategy") => SubjectStrategy::TopicRecord,
                _ => SubjectStrategy::Topic,
            })
        };
        let key = side("confluent.key.schema.validation", "confluent.key.subject.name.strategy");
        let value =
            side("confluent.value.schema.validation", "confluent.value.subject.name.strategy");
        key.or(value).map(|_| Self {
            key,
            value,
            checks_payloads: text("schema.validation.level") == "payload",
            only_warns: is_on("schema.validation.warn.only"),
        })
    }
}
