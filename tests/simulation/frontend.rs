//! The server side of a client connection: does what the coordinator's front ends do, without
//! sockets.

use std::cell::RefCell;
use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;
use std::sync::Arc;

use ottla_common::coordination::protocol::SessionRequest;
use ottla_common::types::Zxid;
use ottla_coordinator::requests::{ClientRequest, Granted, Opening, Service, Submission};
use ottla_coordinator::watches::{Closed, ConnectionKind, Outbox};
use tokio::sync::mpsc;

use crate::bugs::Bug;
use crate::bugs::connections::{FaultyFrontend, grant_unasked};
use crate::clients::ToClient;

/// Messages for clients, each with the number of its connection.
pub type Outgoing = Rc<RefCell<Vec<(u64, ToClient)>>>;

/// A new connection.
pub struct Arrival {
    pub connection: u64,
    pub session: SessionRequest,
    pub kind: ConnectionKind,
    /// The highest zxid that the client has seen.
    pub last_zxid_seen: Zxid,
    /// The channel ends when the client closes the connection.
    pub requests: mpsc::UnboundedReceiver<(u64, ClientRequest)>,
    pub outgoing: Outgoing,
    /// The mistake that the member makes.
    pub bug: Option<Bug>,
}

/// Serves a connection until it ends.
pub async fn serve(arrival: Arrival, service: Arc<Service>) {
    let Arrival { connection, session, kind, last_zxid_seen, requests, outgoing, bug } = arrival;
    let send = |message| outgoing.borrow_mut().push((connection, message));
    let outbox = Outbox::new(service.outboxes());
    let is_new = matches!(session, SessionRequest::New { .. });
    let behind_serves = bug == Some(Bug::MemberBehindServes);
    let unasked = if behind_serves { grant_unasked(&session, &service) } else { None };
    // True only with that bug: the client gets its grant before the session is really resumed.
    let is_welcome = unasked.is_some();
    if let Some(grant) = unasked {
        send(ToClient::Welcome(Ok(grant)));
    }
    let opening = Opening {
        session,
        last_zxid_seen,
        address: IpAddr::V4(Ipv4Addr::LOCALHOST),
        proved: Vec::new(),
        must_authenticate: false,
        kind,
    };
    let Granted { grant, session_queue } = match service.open_session(opening, outbox.clone()).await
    {
        Ok(granted) => granted,
        Err(_) if is_welcome => return send(ToClient::Closed(None)),
        Err(error) => return send(ToClient::Welcome(Err(error))),
    };
    let (session_id, connection_id) = (session_queue.session_id(), session_queue.connection_id());
    if !is_welcome {
        send(ToClient::Welcome(Ok(grant)));
    }
    let frontend = FaultyFrontend::new(bug, &service, session_id, &outbox);
    let (submit, submitted) = mpsc::channel(1_000);
    // Whether the client left a connection that it relied on, which cuts its session down to the
    // grace period. One that resumed but sent nothing may still rely on its full timeout elsewhere.
    let reading = async {
        tokio::select! {
            biased;
            () = outbox.until_closed() => false,
            has_spoken = forward(requests, submit, &frontend) => {
                is_new || has_spoken
            }
        }
    };
    let answering = async {
        let was_closed = session_queue.run(submitted).await;
        outbox.close(Closed::Quietly);
        was_closed
    };
    let sending = async {
        while let Some(batch) = outbox.take(usize::MAX).await {
            frontend.batch(batch).into_iter().for_each(|item| send(ToClient::Out(item)));
        }
        send(ToClient::Closed(outbox.closed()));
    };
    let (client_left, was_closed, ()) = tokio::join!(biased; reading, answering, sending);
    service.connection_ended(session_id, connection_id, client_left && !was_closed);
}

/// Submits requests until the client closes the connection. Returns whether there were any.
async fn forward(
    mut requests: mpsc::UnboundedReceiver<(u64, ClientRequest)>,
    submit: mpsc::Sender<Submission>,
    frontend: &FaultyFrontend<'_>,
) -> bool {
    let mut has_spoken = false;
    while let Some((xid, request)) = requests.recv().await {
        has_spoken = true;
        frontend.service.touch(frontend.session_id);
        let request = frontend.request(xid, request);
        let submission = Submission { xid, request, size: 100, permit: None };
        if submit.send(submission).await.is_err() {
            break;
        }
    }
    has_spoken
}
