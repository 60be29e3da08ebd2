//! Runs the engine over real connections. All of them belong to one task, so that none can write after the engine has
//! lost its permission, and no request crosses threads.

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Instant, UNIX_EPOCH};

use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, FuturesUnordered};
use futures_util::{FutureExt, StreamExt};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

use crate::connection::{self, Purpose};
use crate::engine::{Clock, Engine, Outgoing, Peer, Reply, Side};
use crate::memory::Memory;
use crate::protocol::{Api, Request};
use crate::settings::Address;
use crate::{CopiedPartition, Event, Permission, SourceSettings, Start, TargetSettings};

const SOURCE_APIS: &[Api] = &[Api::Metadata, Api::ListOffsets, Api::OffsetForLeaderEpoch, Api::Fetch];
const TARGET_APIS: &[Api] = &[Api::Metadata, Api::InitProducerId, Api::Produce];

/// Tells the client what it may do.
pub struct Controls {
    /// Called before anything is sent. It must not block.
    pub permission: Box<dyn Fn() -> Permission + Send + Sync>,
    /// Yields when the permission may have changed for another reason than time. The client stops at its end.
    pub changes: BoxStream<'static, ()>,
}

/// The handle of a running client. A partition is named by its index in the list that the client was created with.
#[derive(Clone)]
pub struct Client {
    /// The caller sends only a few commands for each event, which bounds the queue.
    commands: UnboundedSender<Command>,
}

enum Command {
    Add(Vec<(usize, Start, Option<usize>)>),
    Remove(usize),
    Abandon(usize),
    Resume,
    Finish(oneshot::Sender<()>),
}

impl Client {
    /// Returns the handle, and the future that does the work. Dropping the future closes all connections at once.
    pub fn new(
        source: SourceSettings,
        target: TargetSettings,
        copies: &[CopiedPartition],
        controls: Controls,
        on_event: Box<dyn FnMut(Event) + Send>,
    ) -> (Client, BoxFuture<'static, ()>) {
        let source = Arc::new(source);
        let target = Arc::new(target);
        let engine = Engine::new(source.clone(), target.clone(), copies, Instant::now());

        let (commands, receiver) = unbounded_channel();
        let work = async move {
            let connections = Connections::new(&source, &target, engine.memory());
            drive(engine, connections, receiver, controls, on_event).await;
        };

        (Client { commands }, work.boxed())
    }

    /// Starts to copy partitions that are new or have ended, each with the remote topic's `max.message.bytes`.
    pub fn add(&self, partitions: Vec<(usize, Start, Option<usize>)>) {
        _ = self.commands.send(Command::Add(partitions));
    }

    /// Stops reading a partition. It ends when the batches that were read are stored.
    pub fn remove(&self, partition: usize) {
        _ = self.commands.send(Command::Remove(partition));
    }

    /// Like [`Client::remove`], but drops the batches that have not been sent.
    pub fn abandon(&self, partition: usize) {
        _ = self.commands.send(Command::Abandon(partition));
    }

    /// Responds to [`Event::Interrupted`], after the partitions of recreated topics have been removed.
    pub fn resume(&self) {
        _ = self.commands.send(Command::Resume);
    }

    /// Stops sending new batches for good, and waits until those that were sent are stored or rejected.
    pub fn finish(&self) -> BoxFuture<'static, ()> {
        let (sender, receiver) = oneshot::channel();
        _ = self.commands.send(Command::Finish(sender));

        receiver.map(drop).boxed()
    }

    /// Returns whether the future has ended or was dropped.
    pub fn has_stopped(&self) -> bool {
        self.commands.is_closed()
    }
}

async fn drive(
    mut engine: Engine,
    mut connections: Connections<'_>,
    mut commands: UnboundedReceiver<Command>,
    Controls { permission, mut changes }: Controls,
    mut on_event: Box<dyn FnMut(Event) + Send>,
) {
    let mut limit = Permission::Copy;
    let mut waiters = Vec::new();
    let mut timer = pin!(tokio::time::sleep_until(Instant::now().into()));

    loop {
        while let Ok((peer, id, reply)) = connections.replies.try_recv() {
            connections.deliver(peer, id, reply, &mut engine);
        }

        let allowed = permission().max(limit);
        if allowed == Permission::Abort && engine.is_producing() {
            connections.close_all(&mut engine);
        }

        // Events hold batches, whose memory the engine needs in order to fetch more.
        engine.take_events().for_each(&mut on_event);

        let mut clock = Clock::new(Instant::now(), UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64);
        engine.poll(&mut clock, allowed).into_iter().for_each(|outgoing| connections.send(outgoing));
        engine.take_events().for_each(&mut on_event);

        if engine.has_stopped() {
            return;
        }
        if !waiters.is_empty() && engine.is_settled() {
            waiters.clear();
        }

        if clock.wake_at() == clock.now {
            tokio::task::yield_now().await;
        }

        let is_producing = engine.is_producing();
        let Connections { running, replies, .. } = &mut connections;
        let next_reply = poll_fn(|context| {
            // The process may have been frozen since the last check.
            if is_producing && permission() == Permission::Abort {
                return Poll::Ready(None);
            }

            while let Poll::Ready(Some(())) = running.poll_next_unpin(context) {}
            replies.poll_recv(context)
        });
        timer.as_mut().reset(clock.wake_at().into());

        tokio::select! {
            command = commands.recv() => match command {
                Some(Command::Add(partitions)) => {
                    for (index, start, max_bytes) in partitions {
                        engine.add(index, start, max_bytes, Instant::now());
                    }
                }
                Some(Command::Remove(index)) => engine.remove(index),
                Some(Command::Abandon(index)) => engine.abandon(index),
                Some(Command::Resume) => engine.resume(),
                Some(Command::Finish(waiter)) => {
                    limit = Permission::Finish;
                    waiters.push(waiter);
                }
                None => return,
            },
            reply = next_reply => {
                if let Some((peer, id, reply)) = reply {
                    connections.deliver(peer, id, reply, &mut engine);
                }
            }
            change = changes.next() => {
                if change.is_none() {
                    return;
                }
            }
            () = &mut timer => {}
        }
    }
}

/// The open connections. The engine limits the requests in flight, and with them the queues here.
struct Connections<'a> {
    source: &'a SourceSettings,
    target: &'a TargetSettings,
    memory: Memory,
    handles: HashMap<Peer, Handle>,
    running: FuturesUnordered<BoxFuture<'a, ()>>,
    /// Each reply has the ID of its connection, which may have been replaced in the meantime.
    replies: UnboundedReceiver<(Peer, u64, Reply)>,
    reply_sender: UnboundedSender<(Peer, u64, Reply)>,
    next_id: u64,
}

struct Handle {
    id: u64,
    address: Address,
    requests: UnboundedSender<Request>,
}

impl<'a> Connections<'a> {
    fn new(source: &'a SourceSettings, target: &'a TargetSettings, memory: Memory) -> Self {
        let (reply_sender, replies) = unbounded_channel();
        let running = FuturesUnordered::new();

        Connections { source, target, memory, handles: HashMap::new(), running, replies, reply_sender, next_id: 0 }
    }

    fn send(&mut self, Outgoing { peer, address, request }: Outgoing) {
        if self.handles.get(&peer).is_none_or(|handle| handle.address != address) {
            let handle = self.open(peer, address);
            self.handles.insert(peer, handle);
        }

        // If the connection has just ended, its last reply fails this request too.
        _ = self.handles[&peer].requests.send(request);
    }

    fn open(&mut self, peer: Peer, address: Address) -> Handle {
        let (settings, apis) = match peer.side {
            Side::Source => (&self.source.cluster, SOURCE_APIS),
            Side::Target => (&self.target.cluster, TARGET_APIS),
        };
        let purpose = Purpose { address: address.clone(), settings, apis, memory: self.memory.clone() };

        self.next_id += 1;
        let id = self.next_id;
        let replies = self.reply_sender.clone();
        let (requests, receiver) = unbounded_channel();
        self.running.push(connection::run(purpose, receiver, move |reply| _ = replies.send((peer, id, reply))).boxed());

        Handle { id, address, requests }
    }

    fn deliver(&mut self, peer: Peer, id: u64, reply: Reply, engine: &mut Engine) {
        if self.handles.get(&peer).is_none_or(|handle| handle.id != id) {
            return;
        }

        if matches!(reply, Reply::Closed(_) | Reply::Unsupported(_)) {
            self.handles.remove(&peer);
        }
        engine.on_reply(peer, reply, Instant::now());
    }

    fn close_all(&mut self, engine: &mut Engine) {
        self.running.clear();

        for (peer, _) in self.handles.drain() {
            engine.on_reply(peer, Reply::Closed("the task has lost its permission to write".into()), Instant::now());
        }
    }
}
