//! What brokers ask each other about mirrors: JSON in tagged field 10201 of DescribeCluster, on
//! connections that are authenticated as a broker's. Every request can be repeated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_common::mirror::comparison::Aspect;
use ottla_common::mirror::status::ClampedOffset;
use ottla_common::types::{BrokerId, TopicId, Zxid};
use ottla_protocol::additions::{MIRROR_PEER_TAG, json_field, json_of};
use ottla_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::comparison;
use super::reports::{LinkReport, SealedPartition};
use crate::mirror::Mirrors;
use crate::mirror::following::clamping::{self, CopyEnds};

/// How long a broker works on a request, and how long the sender waits for it.
const SERVE_TIMEOUT: Duration = Duration::from_secs(8);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a report waits for another look at the source.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(6);

/// How often a broker looks whether its forwarded writes are answered.
const DRAIN_POLL: Duration = Duration::from_millis(2);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PeerRequest {
    /// The receiver waits until its image has this change.
    zxid: Zxid,
    ask: Ask,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Ask {
    Report {
        link: Option<String>,
        /// Whether to look at the link's source first.
        #[serde(default)]
        is_fresh: bool,
    },
    /// Answered when no write to these topics is on its way to the source.
    Drain {
        topics: Vec<TopicId>,
    },
    CopyOffsets {
        link: String,
    },
    Seal {
        link: String,
        topics: Vec<String>,
    },
    Clamp {
        ends: CopyEnds,
    },
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PeerReply {
    pub links: Vec<LinkReport>,
    pub sealed: Vec<SealedPartition>,
    /// With their topics.
    pub clamped: Vec<(String, ClampedOffset)>,
    /// The partitions of `__consumer_offsets` for which the request was carried out.
    pub shards: Vec<i32>,
}

pub(super) type Replies = BTreeMap<BrokerId, Result<PeerReply, String>>;

impl PeerRequest {
    pub(crate) fn of(request: &DescribeClusterRequest) -> Option<Self> {
        json_of(&request.unknown_tagged_fields, MIRROR_PEER_TAG)
    }
}

impl Mirrors {
    /// Asks all registered brokers, this one included. Errors name the broker.
    pub(super) async fn ask_all(self: &Arc<Self>, ask: Ask) -> Replies {
        let image = self.local.image.load();
        let message = PeerRequest { zxid: image.zxid, ask: ask.clone() };
        let unknown_tagged_fields = vec![json_field(MIRROR_PEER_TAG, &message)];
        let request = DescribeClusterRequest { unknown_tagged_fields, ..Default::default() };
        let (request, ask) = (&request, &ask);
        let asked = image.brokers.keys().copied().map(|id| async move {
            let reply = async {
                if id == self.local.broker_id {
                    return self.carry_out(ask.clone()).await;
                }
                let response = self.peers.send(id, request).await.map_err(|it| it.to_string())?;
                json_of(&response.unknown_tagged_fields, MIRROR_PEER_TAG)
                    .ok_or("it knows no mirrors")?
            };
            let reply = timeout(ANSWER_TIMEOUT, reply)
                .await
                .unwrap_or_else(|_| Err("no answer".to_owned()));
            (id, reply.map_err(|why: String| format!("broker {id}: {why}")))
        });
        join_all(asked.collect::<Vec<_>>()).await.into_iter().collect()
    }

    /// Fails unless the replies cover every group.
    pub(super) fn check_shards(&self, replies: &Replies) -> Result<(), String> {
        let count = self.local.groups.partition_count().unwrap_or(0);
        let is_done = |shard: &i32| replies.values().flatten().any(|it| it.shards.contains(shard));
        let Some(shard) = (0..count).find(|shard| !is_done(shard)) else { return Ok(()) };
        let failure = replies.values().find_map(|reply| reply.as_ref().err().cloned());
        Err(failure.unwrap_or_else(|| format!("__consumer_offsets-{shard} is not available")))
    }

    pub(crate) async fn serve_peer(
        self: &Arc<Self>,
        request: PeerRequest,
    ) -> DescribeClusterResponse {
        let served = async {
            match self.local.image.reached(request.zxid, SERVE_TIMEOUT).await {
                true => self.carry_out(request.ask).await,
                false => Err("its metadata is behind".to_owned()),
            }
        };
        let reply = timeout(SERVE_TIMEOUT, served)
            .await
            .unwrap_or_else(|_| Err("not done in time".to_owned()));
        DescribeClusterResponse {
            unknown_tagged_fields: vec![json_field(MIRROR_PEER_TAG, &reply)],
            ..Default::default()
        }
    }

    async fn carry_out(self: &Arc<Self>, ask: Ask) -> Result<PeerReply, String> {
        let mut reply = PeerReply::default();
        match ask {
            Ask::Report { link: name, is_fresh } => {
                let mut is_late = false;
                if let Some(link) =
                    name.as_deref().filter(|_| is_fresh).and_then(|it| self.link(it))
                {
                    is_late = timeout(REFRESH_TIMEOUT, comparison::refresh(&link)).await.is_err();
                }
                reply.links = self.reports(name.as_deref());
                for report in reply.links.iter_mut().filter(|_| is_late) {
                    let text = "the comparison takes too long: the source or this cluster is slow";
                    let late = Aspect::Link.pending(text);
                    report.mismatches.get_or_insert_default().push(late);
                }
            }
            Ask::Drain { topics } => {
                while self.permits.any_for(&topics) {
                    sleep(DRAIN_POLL).await;
                }
            }
            Ask::CopyOffsets { link } => {
                let round = self.link(&link).ok_or("the mirror was deleted")?.groups.next().await;
                round.failure.map_or(Ok(()), |error| Err(error.to_string()))?;
                reply.shards = round.shards;
            }
            Ask::Seal { link, topics } => reply.sealed = self.seal_led(&link, &topics).await,
            Ask::Clamp { ends } => {
                let shards = self.local.groups.partitions();
                let clamping: Vec<_> =
                    shards.iter().map(|it| clamping::to_ends(&self.local, *it, &ends)).collect();
                for (clamped, shard) in join_all(clamping).await.into_iter().zip(shards) {
                    if let Ok(clamped) = clamped {
                        reply.clamped.extend(clamped);
                        reply.shards.push(shard);
                    }
                }
            }
        }
        Ok(reply)
    }
}
