//! Checks the states that Connect reports against the workers' group. When a worker is gone, the
//! others wait for it, by default for five minutes, and all that time call its tasks `RUNNING`.

use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::admin::{Admin, ConnectJob, ConnectWorker};
use tokio::time::timeout;

use super::{ConnectClient, Connector, RunState};

/// The groups of all Connect clusters on these brokers. No worker says which one is its own.
#[derive(Default)]
struct Groups {
    readable: Vec<Vec<ConnectWorker>>,
    /// Why that of the connectors may be missing.
    gap: Option<String>,
}

/// Shows as unassigned what no worker runs, and sets [`Connector::doubt`] where that is unknown.
/// The caller has checked that the brokers are those of the worker.
pub async fn check_workers(
    admin: &Admin,
    client: &ConnectClient,
    connectors: &mut [Connector],
    time_limit: Duration,
) {
    if connectors.is_empty() {
        return;
    }
    let read = timeout(time_limit, read(admin, client)).await;
    let groups = read.unwrap_or_else(|_| Err("the brokers have not answered in time".to_owned()));
    let groups = groups.unwrap_or_else(|reason| Groups { readable: Vec::new(), gap: Some(reason) });
    for connector in connectors {
        groups.correct(connector);
    }
}

async fn read(admin: &Admin, client: &ConnectClient) -> Result<Groups, String> {
    let listed = admin.list_groups().await.map_err(|error| error.to_string())?;
    let of_connect = listed.iter().filter(|group| group.protocol_type == "connect");
    let mut asked = Vec::new();
    for group in of_connect {
        asked.push(admin.connect_workers(&group.id));
    }
    let mut groups = Groups::default();
    for workers in join_all(asked).await {
        match workers {
            Ok(workers) => groups.readable.push(workers),
            Err(error) => groups.gap = Some(error.to_string()),
        }
    }
    if groups.is_waiting() {
        let all = client.connectors().await.map_err(|error| error.to_string())?;
        groups.drop_foreign(&all, &client.url());
    }
    Ok(groups)
}

impl Groups {
    fn workers(&self) -> impl Iterator<Item = &ConnectWorker> {
        self.readable.iter().flatten()
    }

    fn is_waiting(&self) -> bool {
        self.workers().any(|worker| worker.is_waiting)
    }

    /// Keeps a group that waits only if it is that of these connectors: if a member is the worker
    /// at `url`, or is named in a status.
    fn drop_foreign(&mut self, connectors: &[Connector], url: &str) {
        let named = connectors.iter().flat_map(Connector::runs).map(|run| run.worker.as_deref());
        let own: Vec<&str> = named.chain([url.split('/').nth(2)]).flatten().collect();
        let is_known = |(name, _): &ConnectJob| connectors.iter().any(|it| it.name == *name);
        self.readable.retain(|workers| {
            let is_kept = workers.iter().any(|it| !it.is_waiting || own.contains(&it.id.as_str()));
            if !is_kept
                && !workers.is_empty()
                && workers.iter().flat_map(|it| &it.jobs).all(is_known)
            {
                self.gap = Some("a Connect cluster on these brokers has lost one".to_owned());
            }
            is_kept
        });
    }

    /// Only a group that waits proves anything: a standalone worker has none, and otherwise Connect
    /// is about to move the job.
    fn correct(&self, connector: &mut Connector) {
        let Connector { name, run, tasks, doubt, .. } = connector;
        let of_tasks = tasks.iter_mut().map(|task| (Some(task.id), &mut task.run));
        for (task, run) in [(None, run)].into_iter().chain(of_tasks) {
            let job = (name.clone(), task);
            let has_it = |worker: &ConnectWorker| {
                let may_be_its = worker.is_waiting || run.worker.as_ref() == Some(&worker.id);
                may_be_its && worker.jobs.contains(&job)
            };
            if !run.seems_to_work() || self.workers().any(has_it) {
                continue;
            }
            if self.is_waiting() {
                *run = RunState::abandoned(run.worker.take());
            } else {
                doubt.clone_from(&self.gap);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn worker(id: &str, jobs: &[(&str, Option<u32>)], is_waiting: bool) -> Vec<ConnectWorker> {
        let jobs = jobs.iter().map(|(name, task)| ((*name).to_owned(), *task)).collect();
        vec![ConnectWorker { id: id.to_owned(), jobs, is_waiting }]
    }

    /// Connect says that `c` runs on `one`, and its task on `two`.
    fn checked(readable: Vec<Vec<ConnectWorker>>, gap: Option<&str>) -> Connector {
        let on = |worker: &str| json!({ "state": "RUNNING", "worker_id": worker });
        let answer = json!({ "status": { "connector": on("one"), "tasks": [on("two")] } });
        let mut connector = Connector::new("c".to_owned(), serde_json::from_value(answer).unwrap());
        let mut groups = Groups { readable, gap: gap.map(str::to_owned) };
        groups.drop_foreign(std::slice::from_ref(&connector), "http://asked");
        groups.correct(&mut connector);
        connector
    }

    #[test]
    fn a_task_for_whose_worker_the_group_waits_does_not_run() {
        let left = worker("one", &[("c", None)], true);
        let has_returned = [left.clone(), worker("two", &[], true)].concat();
        let namesake = worker("other", &[("c", Some(0))], false);
        for groups in [vec![left.clone()], vec![has_returned], vec![left, namesake]] {
            let connector = checked(groups, None);
            assert!(connector.run.is_running());
            assert_eq!((connector.running_tasks(), connector.unassigned_tasks()), (0, 1));
        }
    }

    #[test]
    fn another_cluster_that_waits_changes_nothing() {
        let own = [worker("one", &[("c", None)], false), worker("two", &[("c", Some(0))], false)];
        let beside_standalone = vec![worker("other", &[("d", None)], true)];
        for groups in [vec![], beside_standalone, vec![own.concat(), worker("other", &[], true)]] {
            assert_eq!(checked(groups, None).shown_state(), "RUNNING");
        }
    }

    #[test]
    fn a_waiting_group_without_jobs_counts_only_if_its_worker_has_answered() {
        let beside_standalone = checked(vec![worker("other", &[], true)], None);
        assert_eq!(beside_standalone.shown_state(), "RUNNING");
        assert!(beside_standalone.doubt.is_some());
        let own = checked(vec![worker("asked", &[], true)], Some("another group is denied"));
        assert_eq!((own.shown_state(), &own.doubt), ("UNASSIGNED", &None));
    }

    #[test]
    fn a_group_that_cannot_be_read_matters_unless_another_has_the_connector() {
        assert_eq!(checked(vec![], Some("denied")).doubt.as_deref(), Some("denied"));
        let own =
            vec![worker("one", &[("c", None)], false), worker("two", &[("c", Some(0))], false)];
        assert_eq!(checked(own, Some("denied")).doubt, None);
    }
}
