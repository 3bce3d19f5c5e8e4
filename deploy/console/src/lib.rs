//! The web console, for any cluster that speaks Kafka's protocol.
