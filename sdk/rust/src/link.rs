//! Implements the program's side of the connection. A thread of its own reads it, so that notices arrive even while a
//! callback blocks the main thread.

use std::collections::HashMap;
use std::io::{self, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use connect_api::{
    Acknowledgements, ConnectError, OffsetStorageReader, RecordMetadata, Remedy, Result, SourceOffset, SourcePartition,
    Value, async_trait,
};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, oneshot};

use crate::log;
use crate::protocol::{
    Decoder, FrameLengths, FromProgram, MAGIC, ToProgram, encode_frame, encode_value, fields_to_value, malformed,
    value_to_fields,
};

/// The requests of the worker, and its notices to cancel a poll. The worker waits for each response, so at most two
/// are queued.
pub(crate) type Requests = mpsc::UnboundedReceiver<(ToProgram, Bytes)>;

/// A response and its body.
pub(crate) type Response = (FromProgram, Vec<u8>);

pub(crate) struct Link {
    socket: Mutex<UnixStream>,
    next_read_id: AtomicU64,
    offset_reads: Mutex<HashMap<u64, oneshot::Sender<Result<Bytes>>>>,
    pub acknowledgements: OnceLock<Arc<dyn Acknowledgements>>,
}

impl Link {
    pub fn open(socket: UnixStream) -> io::Result<(Arc<Link>, Requests)> {
        let mut input = BufReader::new(socket.try_clone()?);
        let link = Arc::new(Link {
            socket: Mutex::new(socket),
            next_read_id: AtomicU64::new(0),
            offset_reads: Mutex::default(),
            acknowledgements: OnceLock::new(),
        });

        let (requests_tx, requests_rx) = mpsc::unbounded_channel();
        let reader = link.clone();
        std::thread::Builder::new().name("worker-link".into()).spawn(move || {
            loop {
                match read_frame(&mut input) {
                    Ok(Some((message, body))) => {
                        if let Some(request) = reader.handle_notice(message, body) {
                            _ = requests_tx.send(request);
                        }
                    }
                    Ok(None) => break,
                    Err(error) => break tracing::error!("cannot read from the worker: {error}"),
                }
            }
            reader.offset_reads.lock().clear();
        })?;

        Ok((link, requests_rx))
    }

    /// Returns the message if it is for the main thread.
    fn handle_notice(&self, message: ToProgram, body: Bytes) -> Option<(ToProgram, Bytes)> {
        match message {
            ToProgram::LogLevel { level } => log::set_level(&level),
            ToProgram::StoredOffsets { id, error } => {
                let read = self.offset_reads.lock().remove(&id)?;
                _ = read.send(error.map_or(Ok(body), |error| Err(error.into())));
            }
            ToProgram::Acknowledged { stored, left_out } => {
                let listener = self.acknowledgements.get()?;
                let position = |(number, partition, offset)| (number, RecordMetadata { partition, offset });

                if left_out.is_empty() {
                    listener.acknowledged(&stored.into_iter().map(position).collect::<Vec<_>>());
                } else {
                    listener.left_out(&left_out);
                }
            }
            request => return Some((request, body)),
        }
        None
    }

    pub fn send(&self, message: &FromProgram, body: &[u8]) -> Result<()> {
        let frame = encode_frame(message, body)?;
        self.socket.lock().write_all(&frame).map_err(|error| worker_is_gone().caused_by(error))
    }

    /// Sends an event. If the worker is gone, the main loop ends anyway.
    pub fn notify(&self, event: &FromProgram) {
        _ = self.send(event, &[]);
    }
}

fn worker_is_gone() -> ConnectError {
    ConnectError::fatal("the worker has closed the connection").with_remedy(Remedy::Wait)
}

/// Returns `None` if the connection has been closed.
pub(crate) fn read_frame<M: DeserializeOwned>(input: &mut impl Read) -> Result<Option<(M, Bytes)>> {
    let mut magic = [0; MAGIC.len()];
    let mut lengths = [0; 8];
    if input.read_exact(&mut magic).and_then(|()| input.read_exact(&mut lengths)).is_err() {
        return Ok(None);
    }
    if magic != MAGIC {
        return Err(malformed("it does not start with the magic bytes"));
    }

    let lengths = FrameLengths::parse(lengths)?;
    let mut rest = lengths.buffer();
    input.take(lengths.total()).read_to_end(&mut rest).map_err(malformed)?;

    lengths.decode(rest).map(Some)
}

#[async_trait]
impl OffsetStorageReader for Link {
    async fn offsets(&self, partitions: &[SourcePartition]) -> Result<Vec<Option<SourceOffset>>> {
        let id = self.next_read_id.fetch_add(1, Ordering::Relaxed);
        let (body_tx, body_rx) = oneshot::channel();
        self.offset_reads.lock().insert(id, body_tx);

        let partitions: Vec<Value> = partitions.iter().map(Some).map(fields_to_value).collect();
        self.send(&FromProgram::ReadOffsets { id }, &encode_value(&partitions.into())?)?;

        let body = body_rx.await.map_err(|_| worker_is_gone())??;
        Decoder::default().array(body)?.iter().map(value_to_fields).collect()
    }
}
