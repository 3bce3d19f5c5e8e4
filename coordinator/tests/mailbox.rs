//! The mailbox and the shared worker of the coordinator's threads under loom, which runs a test
//! once for every order in which the threads can run.

mod locks {
    pub(crate) use loom::sync::{Condvar, Mutex, MutexGuard};
}

#[path = "../src/consensus/mailbox.rs"]
#[allow(dead_code, reason = "loom does not model waiting with a timeout")]
mod mailbox;
#[path = "../src/consensus/shared_worker.rs"]
mod shared_worker;

use std::ops::ControlFlow;

use loom::sync::Arc;
use mailbox::Mailbox;
use shared_worker::{SharedWorker, Worker};

#[test]
fn every_item_arrives_once_and_in_the_order_of_its_sender() {
    loom::model(|| {
        let mailbox = Mailbox::new();
        let other = mailbox.clone();
        let first = loom::thread::spawn(move || {
            other.send_deferred((0, 0));
            other.send((0, 1));
        });
        let other = mailbox.clone();
        let second = loom::thread::spawn(move || other.send((1, 0)));
        // Hangs if a sender does not wake the reader; loom reports that as a deadlock.
        let mut read = Vec::new();
        while read.len() < 3 {
            read.extend(mailbox.take());
        }
        first.join().unwrap();
        second.join().unwrap();
        read.sort_by_key(|(sender, _)| *sender);
        assert_eq!(read, [(0, 0), (0, 1), (1, 0)]);
    });
}

/// Keeps its jobs. Each job is short, but for [`STOP`].
struct Recorder {
    done: Vec<u8>,
    /// Gets every job that is done.
    report: Mailbox<u8>,
}

const STOP: u8 = 0;

impl Worker for Recorder {
    type Job = u8;

    fn is_short(&self, jobs: &[u8]) -> bool {
        !jobs.contains(&STOP)
    }

    fn work(&mut self, jobs: Vec<u8>) -> bool {
        jobs.iter().for_each(|job| self.report.send(*job));
        self.done.extend(jobs);
        !self.done.contains(&STOP)
    }
}

#[test]
fn no_job_is_left_behind_or_passed_whichever_thread_runs_the_worker() {
    let mut model = loom::model::Builder::new();
    model.preemption_bound = Some(2);
    model.check(|| {
        let (jobs, report) = (Mailbox::new(), Mailbox::new());
        let recorder = Recorder { done: Vec::new(), report: report.clone() };
        let shared = Arc::new(SharedWorker::new(recorder, jobs.clone()));
        let (mailbox, worker) = (jobs.clone(), Arc::clone(&shared));
        let own = loom::thread::spawn(move || {
            loop {
                mailbox.wait();
                if let ControlFlow::Break(recorder) = worker.run() {
                    return recorder.unwrap().done;
                }
            }
        });
        let (mailbox, worker) = (jobs.clone(), Arc::clone(&shared));
        let other = loom::thread::spawn(move || {
            mailbox.send_deferred(9);
            worker.run_inline();
        });
        for job in [1, 2] {
            jobs.send_deferred(job);
            shared.run_inline();
        }
        // Hangs if a job stays in the mailbox while all threads sleep.
        let mut reported = 0;
        while reported < 3 {
            reported += report.take().len();
        }
        jobs.send(STOP);
        other.join().unwrap();
        let mut done = own.join().unwrap();
        done.retain(|job| *job != 9);
        assert_eq!(done, [1, 2, STOP]);
    });
}
