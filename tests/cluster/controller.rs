//! The controller: its election, the registration of brokers, and changes of topics and leaders.

mod answered_changes;
mod campaign;
mod movements;
mod names;
mod registration;
