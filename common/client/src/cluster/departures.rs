//! Ends the wait for a broker that has left the cluster. A dead machine neither answers nor resets
//! its connections, so only the other brokers can tell.

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use ottla_common::kafka_client::ClientError;
use ottla_common::types::BrokerId;

use super::{Cluster, STALLED_AFTER};

impl Cluster {
    /// Fails with `UnknownBroker` if `work` is slow and the cluster no longer lists the broker.
    pub async fn while_running<T>(
        &self,
        broker: BrokerId,
        work: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        tokio::select! {
            biased;
            result = work => result,
            () = self.departure(broker) => Err(ClientError::UnknownBroker { broker: broker.0 }),
        }
    }

    fn departure(&self, broker: BrokerId) -> BoxFuture<'_, ()> {
        async move {
            loop {
                tokio::time::sleep(STALLED_AFTER).await;
                let listed = self.refresh(&[]).await;
                if listed.is_ok_and(|metadata| !metadata.brokers.contains_key(&broker)) {
                    return;
                }
            }
        }
        .boxed()
    }

    /// Asks all running brokers at once. If one leaves meanwhile, the others are asked again, since
    /// they take over its partitions and groups.
    pub async fn ask_all<T, A: Future<Output = Result<T, ClientError>>>(
        &self,
        ask: impl Fn(BrokerId) -> A,
    ) -> Result<Vec<(BrokerId, T)>, ClientError> {
        loop {
            let (brokers, mut asked) = (self.all_brokers().await?, Vec::new());
            for broker in &brokers {
                asked.push(self.while_running(*broker, ask(*broker)));
            }
            match join_all(asked).await.into_iter().collect::<Result<Vec<T>, _>>() {
                Err(ClientError::UnknownBroker { .. }) => {}
                answers => return Ok(brokers.into_iter().zip(answers?).collect()),
            }
        }
    }
}
