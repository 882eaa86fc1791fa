//! The `mqtt` connector: a source that subscribes to a broker with MQTT 3.1.1.
//!
//! The broker keeps the messages in a persistent session until the source acknowledges them, which
//! it does after their append. The source's position holds no place in a stream, only what the
//! source knows about that session.
//!
//! Only the codec of `rumqttc` is used. Its event loop closes the connection at a message above its
//! size limit, which the broker then sends again for ever, and it pings only while it also reads.

mod connection;
mod reader;
mod session;
mod settings;
mod source;
pub mod testing;

pub use settings::Settings;
pub use source::MqttSource;
