//! A broker's `/health` answers, and tells the truth, when the broker itself does not serve.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Barrier};
use std::time::Duration;

use ottla_tests::brokers::Brokers;

const WORKERS: usize = 2;

/// Needs no worker of the runtime.
fn health(address: SocketAddr) -> std::io::Result<String> {
    let (mut stream, mut page) = (TcpStream::connect(address)?, String::new());
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;
    stream.write_all(b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n")?;
    stream.read_to_string(&mut page).map(|_| page)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn it_answers_while_all_workers_are_held() {
    let brokers = Brokers::start(1, &[("http.listen", "127.0.0.1:0")]).await.unwrap();
    let (held, released) =
        (Arc::new(Barrier::new(WORKERS + 1)), Arc::new(Barrier::new(WORKERS + 1)));
    for _ in 0..WORKERS {
        let (held, released) = (held.clone(), released.clone());
        tokio::spawn(async move { (held.wait(), released.wait()) });
    }
    held.wait();
    let page = health(brokers.broker(1).http_address.unwrap());
    released.wait();
    assert!(page.unwrap().starts_with("HTTP/1.1 200"));
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn it_names_the_limit_that_refuses_connections() {
    let properties = [("http.listen", "127.0.0.1:0"), ("max.connections.per.ip", "2")];
    let brokers = Brokers::start(1, &properties).await.unwrap();
    let http = brokers.broker(1).http_address.unwrap();
    assert!(!health(http).unwrap().contains("refused"));
    let [_first, _second, mut third] =
        [(); 3].map(|()| TcpStream::connect(brokers.bootstrap()).unwrap());
    assert_eq!(third.read(&mut [0]).unwrap_or(0), 0, "the broker closes it");
    let page = health(http).unwrap();
    assert!(page.contains("being refused") && page.contains("max.connections.per.ip"), "{page}");
    brokers.stop().await;
}
