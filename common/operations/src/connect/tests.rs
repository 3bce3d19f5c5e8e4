//! The client against a scripted worker, for what a real one does only by chance.

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::*;

const INFO: (u16, &str) = (200, r#"{"config": {"pw": "hush"}, "type": "sink"}"#);
const NO_STATUS: (u16, &str) = (404, r#"{"error_code": 404, "message": "No status found"}"#);
/// Closes the connection without an answer.
const SILENCE: (u16, &str) = (0, "");
/// Keeps it open without one.
const HANG: (u16, &str) = (1, "");

/// Returns its URL, and the heads of the requests that it has received.
async fn worker(answers: &[(u16, &'static str)]) -> (String, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (heads, answers) = (Arc::new(Mutex::new(Vec::new())), answers.to_vec());
    let received = Arc::clone(&heads);
    tokio::spawn(async move {
        let mut hanging = Vec::new();
        for (status, body) in answers {
            let mut socket = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while socket.read_line(&mut head).await.unwrap() > 2 {}
            received.lock().push(head);
            if status == HANG.0 {
                hanging.push(socket);
            } else if status != SILENCE.0 {
                let fields = format!("connection: close\r\ncontent-length: {}", body.len());
                let answer = format!("HTTP/1.1 {status} -\r\n{fields}\r\n\r\n{body}");
                socket.write_all(answer.as_bytes()).await.unwrap();
            }
        }
        drop(hanging);
    });
    (url, heads)
}

fn client(urls: &str) -> ConnectClient {
    ConnectClient::new(urls, &Login::basic("me:pw"), ConnectorOptions::default()).unwrap()
}

#[tokio::test]
async fn a_change_waits_for_a_rebalance() {
    let busy = (409, r#"{"error_code": 409, "message": "Cannot complete request momentarily"}"#);
    let (url, heads) = worker(&[INFO, NO_STATUS, busy, (204, "")]).await;
    client(&url).delete("a+b ü").await.unwrap();
    let last = heads.lock().pop().unwrap();
    assert!(last.starts_with("DELETE /connectors/a%2Bb%20%C3%BC "), "{last}");
    assert!(last.contains("Basic bWU6cHc="), "{last}");
}

#[tokio::test]
async fn a_reading_goes_to_the_next_worker_but_a_change_without_an_answer_does_not() {
    let (first, heads) = worker(&[SILENCE, SILENCE]).await;
    let (second, _) = worker(&[INFO, NO_STATUS, SILENCE]).await;
    let error = client(&format!("{first},{second}")).pause("a").await.unwrap_err();
    assert!(matches!(error, ConnectError::OutcomeUnknown { url, .. } if url == second));
    assert_eq!(heads.lock().len(), 1);
}

#[tokio::test]
async fn the_error_of_a_change_has_no_secret() {
    let failed = (500, r#"{"error_code": 500, "message": "cannot log in with hush"}"#);
    let (url, _) = worker(&[INFO, NO_STATUS, failed, INFO, NO_STATUS, (204, "")]).await;
    let error = client(&url).restart("a", RestartScope::Task(0)).await.unwrap_err();
    assert_eq!(error.to_string(), "cannot log in with [hidden]");
    let of_old_worker = client(&url).restart("a", RestartScope::All).await;
    assert_eq!(of_old_worker, Err(ConnectError::TasksNotRestarted));
}

#[tokio::test]
async fn neither_a_new_connector_nor_another_server_looks_like_no_connectors() {
    let (url, _) = worker(&[(200, "{}"), (200, r#"["new"]"#), (404, ""), (200, "<p>hush")]).await;
    assert_eq!(client(&url).connectors().await.unwrap()[0].run.state, "UNKNOWN");
    for _ in 0..2 {
        let error = client(&url).connectors().await.unwrap_err();
        assert_eq!(error, ConnectError::NoWorker { url: url.clone() });
    }
}

#[tokio::test]
async fn a_change_for_which_nobody_has_waited_may_have_been_made() {
    let late = (500, r#"{"error_code": 500, "message": "Request timed out"}"#);
    for answer in [late, (504, "<p>")] {
        let (url, _) = worker(&[INFO, NO_STATUS, answer]).await;
        let error = client(&url).delete("a").await.unwrap_err();
        assert!(matches!(error, ConnectError::OutcomeUnknown { .. }), "{error}");
    }
}

#[tokio::test]
async fn a_connector_is_shown_while_the_queue_of_its_worker_stands_still() {
    let all = (200, r#"{"a": {"status": {"connector": {"state": "FAILED"}, "tasks": []}}}"#);
    let (url, _) = worker(&[HANG, all, (200, r#"["a"]"#)]).await;
    assert!(client(&url).connector("a").await.unwrap().run.has_failed());
}

#[tokio::test]
async fn a_connector_is_paused_while_the_queue_of_its_worker_stands_still() {
    let (url, heads) = worker(&[HANG, (200, "{}"), (200, r#"["a"]"#), (202, "")]).await;
    client(&url).pause("a").await.unwrap();
    assert!(heads.lock().pop().unwrap().starts_with("PUT /connectors/a/pause "));
}

#[tokio::test]
async fn each_worker_that_does_not_answer_is_named() {
    let (first, second) = (worker(&[SILENCE]).await.0, worker(&[SILENCE]).await.0);
    let error = client(&format!("{first},{second}")).connectors().await.unwrap_err().to_string();
    assert!([first, second].iter().all(|url| error.contains(&format!("{url}: "))), "{error}");
}
