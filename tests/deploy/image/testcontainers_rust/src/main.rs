//! Starts an image with the Kafka module of Testcontainers, and prints the container's ID and port.
//! Removes the container when the input ends. Arguments: the image's name, its tag, and a network.

use std::error::Error;

use testcontainers_modules::kafka::apache::{KAFKA_PORT, Kafka};
use testcontainers_modules::testcontainers::ImageExt;
use testcontainers_modules::testcontainers::runners::SyncRunner;

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [name, tag, network] = &arguments[..] else {
        return Err("expected NAME TAG NETWORK".into());
    };
    let kafka = Kafka::default().with_name(name).with_tag(tag).with_network(network).start()?;
    println!("{} {}", kafka.id(), kafka.get_host_port_ipv4(KAFKA_PORT)?);
    std::io::read_to_string(std::io::stdin())?;
    Ok(kafka.rm()?)
}
