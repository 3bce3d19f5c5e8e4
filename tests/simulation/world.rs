//! The event loop of the coordinator simulator. It runs an ensemble's members, their clients and
//! the network in one thread, so that a seed reproduces a run. Events wait in one queue in the
//! order of time, and each runs to its end before the next one starts.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::rc::Rc;

use fastrand::Rng;
use ottla_common::types::MemberId;
use ottla_coordinator::consensus::messages::PeerMessage;
use ottla_coordinator::consensus::raft::Membership;

use crate::clients::{Action, Client, Context, Stage, ToClient, ToMember};
use crate::disk::DiskCopy;
use crate::invariants::{Check, Violation, violation};
use crate::member::{EXPIRY_TICK_MS, Member};
use crate::network::{End, Network};
use crate::oracle::Oracle;
use crate::plan::Plan;
use crate::trace;
use crate::trace::Trace;

/// Time between two ticks of a member's raft node, in microseconds of its own clock.
const TICK_US: u64 = 20_000;

/// A run with more events than this is taken for an endless exchange of messages.
const EVENTS_MAX: u64 = 3_000_000;

/// A scheduled event. Events of a member's process carry the member's ID and the number of the
/// process ([`Member::run`]), so that events for an earlier process can be ignored.
#[derive(Debug)]
pub enum Event {
    /// A member's raft node reads its clock.
    Tick(u64, u64),
    /// A member looks for expired sessions.
    Expire(u64, u64),
    /// A member's disk has finished its batch of jobs.
    Disk(u64, u64),
    /// A member applies committed entries.
    Apply(u64, u64),
    /// A message from the first member arrives at the second.
    Peer(u64, u64, Box<PeerMessage>),
    /// A member's process learns whether it is connected to another member.
    Reach(u64, u64, u64, bool),
    /// A client's message arrives on a connection.
    ToMember(u64, ToMember),
    /// A member's message arrives on a connection.
    ToClient(u64, ToClient),
    /// A suspended member continues.
    Resume(u64),
    /// A client decides what to do next.
    Act(usize),
    /// A member's process starts.
    Start(u64),
    /// The next fault happens.
    Fault,
    /// All disks are copied, for a later restore.
    Copy,
    /// All cut links work again.
    Heal,
}

/// Time, sequence number and event. Events of the same time happen in the order of scheduling.
struct Scheduled(u64, u64, Event);

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        (self.0, self.1) == (other.0, other.1)
    }
}

impl Eq for Scheduled {}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Scheduled {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.0, self.1).cmp(&(other.0, other.1))
    }
}

/// A client's connection to a member's process. Each direction delivers in order: the times are
/// the arrival times of its last message. After a lost message the time is `u64::MAX / 2`, which no
/// run reaches.
#[derive(Clone, Copy, Debug)]
struct Route {
    client: usize,
    member: u64,
    run: u64,
    to_member_us: u64,
    to_client_us: u64,
}

/// The state of a run.
pub struct World {
    pub plan: Plan,
    /// In microseconds since the start of the run.
    pub now_us: u64,
    pub trace: Trace,
    /// For choices that belong to no machine, client or link.
    pub random: Rng,
    pub network: Network,
    /// Member N is at index N - 1.
    pub members: Vec<Member>,
    pub clients: Vec<Client>,
    pub oracle: Oracle,
    /// The voters that a new ensemble is configured with.
    pub configured: Membership,
    /// False once the faults have ended.
    pub is_faulty: bool,
    pub events: u64,
    /// Each pending membership change holds a clone, so a count above 1 means that one is pending.
    pub changes_wanted: Rc<()>,
    /// Disk copies by member.
    pub copies: BTreeMap<u64, DiskCopy>,
    /// False once members were restored from copies: the ensemble may then have two histories, and
    /// the oracle judges only one.
    pub is_judged: bool,
    queue: BinaryHeap<Reverse<Scheduled>>,
    /// The sequence number of the last scheduled event.
    scheduled: u64,
    /// By the number of the connection.
    routes: BTreeMap<u64, Route>,
}

impl World {
    pub fn new(plan: Plan, is_traced: bool) -> Self {
        let mut random = Rng::with_seed(plan.seed ^ 0x5eed);
        let count = plan.members + plan.spares;
        let members = (1..=count).map(|id| Member::new(id, &plan, &mut random)).collect();
        let clients = (0..plan.clients).map(|id| Client::new(id, random.u64(..))).collect();
        let network = Network::new(plan.conditions, random.u64(..));
        let mut world = Self {
            now_us: 1,
            trace: Trace::new(is_traced),
            network,
            members,
            clients,
            oracle: Oracle { bug: plan.bug, ..Oracle::default() },
            configured: Membership::of_voters((1..=plan.members).map(MemberId)),
            is_faulty: true,
            events: 0,
            changes_wanted: Rc::new(()),
            copies: BTreeMap::new(),
            is_judged: true,
            queue: BinaryHeap::new(),
            scheduled: 0,
            routes: BTreeMap::new(),
            random,
            plan,
        };
        world.oracle.membership = world.configured.clone();
        for id in 1..=world.plan.members {
            let in_us = world.random.u64(..50_000);
            world.schedule(in_us, Event::Start(id));
        }
        for id in 0..world.plan.clients {
            let in_us = world.random.u64(..100_000);
            world.schedule(in_us, Event::Act(id));
        }
        world.schedule(200_000, Event::Fault);
        if world.plan.restores {
            let in_us = world.random.u64(..world.plan.faults_us);
            world.schedule(in_us, Event::Copy);
        }
        world
    }

    /// Schedules an event in `in_us` microseconds.
    pub fn schedule(&mut self, in_us: u64, event: Event) {
        self.scheduled += 1;
        self.queue.push(Reverse(Scheduled(self.now_us + in_us, self.scheduled, event)));
    }

    pub fn member(&mut self, id: u64) -> &mut Member {
        let place = usize::try_from(id).unwrap_or_default() - 1;
        &mut self.members[place]
    }

    /// Processes all events until a time.
    ///
    /// # Errors
    /// The first violated invariant.
    pub fn run_until(&mut self, until_us: u64) -> Check {
        while let Some(Reverse(next)) = self.queue.peek() {
            if next.0 > until_us {
                break;
            }
            let Some(Reverse(Scheduled(at_us, _, event))) = self.queue.pop() else { break };
            self.now_us = at_us;
            self.events += 1;
            if self.events > EVENTS_MAX {
                return Err(violation("liveness", format!("more than {EVENTS_MAX} events")));
            }
            self.happen(event)?;
        }
        self.now_us = until_us;
        Ok(())
    }

    fn happen(&mut self, event: Event) -> Check {
        // Clients follow one history only.
        if !self.is_judged && matches!(event, Event::Act(_) | Event::ToClient(..)) {
            return Ok(());
        }
        match event {
            Event::Tick(id, run) => self.tick(id, run),
            Event::Expire(id, run) => self.expire(id, run),
            Event::Disk(id, run) => self.disk_done(id, run),
            Event::Apply(id, run) => self.apply(id, run),
            Event::Peer(from, id, message) => self.peer(from, id, message),
            Event::Reach(id, run, other, up) => self.reach(id, run, other, up),
            Event::ToMember(connection, message) => self.member_receives(connection, message),
            Event::ToClient(connection, message) => self.client_receives(connection, message),
            Event::Resume(id) => self.resume(id),
            Event::Act(client) => self.act(client),
            Event::Start(id) => self.start(id),
            Event::Fault => {
                self.fault();
                Ok(())
            }
            Event::Copy => {
                // A member would refuse to start from a copy of a damaged disk.
                let members = self.members.iter().filter(|member| !member.is_rotten);
                self.copies = members.map(|member| (member.id, member.disk.copy())).collect();
                Ok(())
            }
            Event::Heal => {
                trace!(self, "all network links work again");
                self.network.heal();
                self.reconnect();
                Ok(())
            }
        }
    }

    /// Returns the event if `run` is the member's current process and it is not suspended. Events
    /// for a suspended process are held back until it continues.
    pub(crate) fn awake(&mut self, id: u64, run: u64, event: Event) -> Option<Event> {
        let now_us = self.now_us;
        let member = self.member(id);
        if member.run != run || member.process.is_none() {
            return None;
        }
        if member.paused_until_us > now_us || !member.held.is_empty() {
            member.held.push_back(event);
            return None;
        }
        // The process reads its clocks while it handles the event.
        member.clocks.show(now_us);
        Some(event)
    }

    /// Ends a suspension and delivers the events that were held back.
    fn resume(&mut self, id: u64) -> Check {
        let now_us = self.now_us;
        let member = self.member(id);
        if member.paused_until_us > now_us {
            let in_us = member.paused_until_us - now_us;
            self.schedule(in_us, Event::Resume(id));
            return Ok(());
        }
        let held = std::mem::take(&mut member.held);
        for event in self.shuffle(held) {
            self.happen(event)?;
        }
        Ok(())
    }

    /// Puts held events into a random order. Events from the same source keep theirs.
    fn shuffle(&mut self, held: VecDeque<Event>) -> Vec<Event> {
        let mut ways: BTreeMap<(u8, u64), VecDeque<Event>> = BTreeMap::new();
        for event in held {
            let way = match &event {
                Event::Peer(from, ..) | Event::Reach(_, _, from, _) => (0, *from),
                Event::ToMember(connection, _) => (1, *connection),
                Event::Disk(..) => (2, 0),
                Event::Apply(..) => (3, 0),
                Event::Tick(..) => (4, 0),
                _ => (5, 0),
            };
            ways.entry(way).or_default().push_back(event);
        }
        let mut shuffled = Vec::new();
        let mut ways: Vec<_> = ways.into_values().collect();
        while !ways.is_empty() {
            let place = self.random.usize(..ways.len());
            shuffled.extend(ways[place].pop_front());
            if ways[place].is_empty() {
                ways.swap_remove(place);
            }
        }
        shuffled
    }

    fn tick(&mut self, id: u64, run: u64) -> Check {
        if self.awake(id, run, Event::Tick(id, run)).is_none() {
            return Ok(());
        }
        let in_us = self.member(id).clocks.in_world(TICK_US);
        self.schedule(in_us, Event::Tick(id, run));
        self.step(id, true)
    }

    fn expire(&mut self, id: u64, run: u64) -> Check {
        if self.awake(id, run, Event::Expire(id, run)).is_none() {
            return Ok(());
        }
        let in_us = self.member(id).clocks.in_world(EXPIRY_TICK_MS * 1_000);
        self.schedule(in_us, Event::Expire(id, run));
        if let Some(process) = &mut self.member(id).process {
            process.expire();
        }
        self.step(id, false)
    }

    fn peer(&mut self, from: u64, id: u64, message: Box<PeerMessage>) -> Check {
        let run = self.member(id).run;
        let event = self.awake(id, run, Event::Peer(from, id, message));
        let Some(Event::Peer(_, _, mut message)) = event else { return Ok(()) };
        if self.trace.has_messages {
            trace!(self, "{from} to {id}: {message:?}");
        }
        // Changes nothing unless the run has a deliberate bug.
        self.alter_message(from, id, &mut message)?;
        if let Some(process) = &mut self.member(id).process {
            process.stepped.hear(MemberId(from), *message);
        }
        // Sometimes the member is busy and finds several messages at its next step.
        if self.random.u8(..16) == 0 { Ok(()) } else { self.step(id, false) }
    }

    fn member_receives(&mut self, connection: u64, message: ToMember) -> Check {
        let Some(route) = self.routes.get(&connection).copied() else { return Ok(()) };
        let Route { member: id, run, .. } = route;
        if self.member(id).run != run || self.member(id).process.is_none() {
            // The process that had this connection is gone.
            let in_us = self.network.delay_us();
            self.schedule(in_us, Event::ToClient(connection, ToClient::Closed(None)));
            return Ok(());
        }
        let event = self.awake(id, run, Event::ToMember(connection, message));
        let Some(Event::ToMember(_, message)) = event else { return Ok(()) };
        if let Some(process) = &mut self.member(id).process {
            process.receive(connection, message);
        }
        self.step(id, false)
    }

    /// Calls a client with its view of the world, then performs what it asks for.
    fn with_client(
        &mut self,
        id: usize,
        action: impl FnOnce(&mut Client, &mut Context<'_>) -> Check,
    ) -> Check {
        let members: Vec<u64> = match self.is_faulty {
            true => self.members.iter().map(|member| member.id).collect(),
            // After the faults, clients know the current members.
            false => self.oracle.membership.members.keys().map(|id| id.0).collect(),
        };
        let mut context = Context {
            now_us: self.now_us,
            oracle: &mut self.oracle,
            members: &members,
            plan: &self.plan,
            actions: Vec::new(),
        };
        let outcome = action(&mut self.clients[id], &mut context);
        for action in std::mem::take(&mut context.actions) {
            self.perform(id, action);
        }
        outcome
    }

    fn act(&mut self, id: usize) -> Check {
        let mut in_us = 0;
        self.with_client(id, |client, context| {
            in_us = client.act(context);
            Ok(())
        })?;
        self.schedule(in_us, Event::Act(id));
        // The shared nodes exist once a client works, so the others can begin.
        if self.clients[id].stage == Stage::Working {
            for client in &mut self.clients {
                if client.stage == Stage::Waiting {
                    client.stage = Stage::Working;
                }
            }
        }
        Ok(())
    }

    fn client_receives(&mut self, connection: u64, message: ToClient) -> Check {
        let Some(route) = self.routes.get(&connection) else { return Ok(()) };
        let client = route.client;
        trace!(self, "client {client} receives {message:?}");
        self.with_client(client, |client, context| client.receive(context, connection, message))
    }

    /// A client leaves and does not come back.
    pub fn client_disappears(&mut self, id: usize, closes_connection: bool) {
        trace!(self, "client {id} disappears");
        let _ = self.with_client(id, |client, context| {
            client.disappear(context, closes_connection);
            Ok(())
        });
    }

    pub fn client_leaves(&mut self, id: usize) {
        trace!(self, "client {id} drops its connection");
        let _ = self.with_client(id, |client, context| {
            client.leave(context, true);
            Ok(())
        });
    }

    fn perform(&mut self, client: usize, action: Action) {
        match action {
            Action::Connect(connection, member) => {
                trace!(self, "client {client} connects to member {member}");
                let run = self.member(member).run;
                let route = Route { client, member, run, to_member_us: 0, to_client_us: 0 };
                self.routes.insert(connection, route);
            }
            Action::Send(connection, message) => {
                trace!(self, "client {client} sends {message:?}");
                let in_us = self.network.delay_us();
                let now_us = self.now_us;
                let Some(route) = self.routes.get_mut(&connection) else { return };
                let (from, to) = (End::Client(client), End::Member(route.member));
                if self.network.reaches(from, to) {
                    route.to_member_us = route.to_member_us.max(now_us + in_us);
                    let in_us = route.to_member_us - now_us;
                    self.schedule(in_us, Event::ToMember(connection, message));
                } else {
                    // The stream is in order, so nothing later on this connection arrives either.
                    route.to_member_us = u64::MAX / 2;
                }
            }
        }
    }

    /// Sends a member's messages to its clients.
    pub(crate) fn deliver(&mut self, id: u64, messages: Vec<(u64, ToClient)>) {
        for (connection, message) in messages {
            let in_us = self.network.delay_us();
            let now_us = self.now_us;
            let Some(route) = self.routes.get_mut(&connection) else { continue };
            if self.network.reaches(End::Member(id), End::Client(route.client)) {
                route.to_client_us = route.to_client_us.max(now_us + in_us);
                let in_us = route.to_client_us - now_us;
                self.schedule(in_us, Event::ToClient(connection, message));
            } else {
                route.to_client_us = u64::MAX / 2;
            }
        }
    }

    /// Ends the faults, waits for recovery and checks the final state.
    pub fn finish(&mut self) -> Result<(), Violation> {
        crate::convergence::check(self)
    }
}
