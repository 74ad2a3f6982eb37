//! A switch in user space.

use std::sync::Arc;
use std::thread::JoinHandle;

use anyhow::{Context as _, Result, anyhow};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_tun::Tun;

use super::link::{Delivery, Links};

/// The limit on frames queued from one port to another. Further frames are dropped, as in a real switch.
const MAX_QUEUED_FRAMES: usize = 512;
/// An MTU of 1500 bytes plus the Ethernet header, with room for a tag.
const MAX_FRAME_BYTES: usize = 1600;
/// The error number (EIO) of a write to an interface that is down.
const INTERFACE_DOWN_ERRNO: i32 = 5;

/// One TAP interface per port, and the thread that forwards frames between them. The interfaces are not
/// persistent, so they disappear when the process exits.
#[derive(Debug)]
pub(super) struct Switch {
    links: Arc<Mutex<Links>>,
    // Dropped to stop the thread.
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Switch {
    /// Creates a TAP interface for each name and starts forwarding. Fails if the machine does not permit it
    /// or an interface already exists.
    pub(super) async fn start(names: Vec<String>, seed: u64) -> Result<Self> {
        let links = Arc::new(Mutex::new(Links::new(names.len(), seed)));
        let (stop, stopped) = oneshot::channel();
        let (created, ready) = oneshot::channel();
        let shared = Arc::clone(&links);
        // Use a dedicated thread, so that busy writers do not slow the network down.
        let thread = std::thread::Builder::new().name("switch".to_owned()).spawn(move || {
            let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => runtime,
                Err(e) => return drop(created.send(Err(e.into()))),
            };
            runtime.block_on(async {
                match create_interfaces(&names) {
                    Ok(taps) => {
                        if created.send(Ok(())).is_ok() {
                            let mut forwarders = spawn_forwarders(&taps, &shared);
                            // Dropping the sender stops the switch. A forwarding task ends only on an error.
                            tokio::select! {
                                _ = stopped => {}
                                Some(ended) = forwarders.join_next() => eprintln!("the network switch stopped forwarding: {ended:?}"),
                            }
                        }
                    }
                    Err(e) => drop(created.send(Err(e))),
                }
            });
        })?;
        let switch = Self { links, stop: Some(stop), thread: Some(thread) };
        ready.await.map_err(|_| anyhow!("the thread of the network switch exited during startup"))??;
        Ok(switch)
    }

    /// Applies `change` to the links under their lock.
    pub(super) fn update_links(&self, change: impl FnOnce(&mut Links)) {
        change(&mut self.links.lock());
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        drop(self.stop.take());
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            eprintln!("the switch has panicked");
        }
    }
}

fn create_interfaces(names: &[String]) -> Result<Vec<Arc<Tun>>> {
    let tap = |name: &String| -> Result<Arc<Tun>> {
        let created = Tun::builder().name(name).tap().close_on_exec().build();
        let created = created.with_context(|| format!("cannot create TAP interface {name}"))?;
        Ok(Arc::new(created.into_iter().next().context("no interface")?))
    };
    names.iter().map(tap).collect()
}

/// Spawns a reading task for each port and a writing task for each pair of ports.
fn spawn_forwarders(taps: &[Arc<Tun>], links: &Arc<Mutex<Links>>) -> JoinSet<Result<()>> {
    let mut tasks = JoinSet::new();
    for (from, tap) in taps.iter().enumerate() {
        let mut queues = Vec::new();
        for to in taps {
            let (queue, frames) = mpsc::channel(MAX_QUEUED_FRAMES);
            tasks.spawn(deliver(Arc::clone(to), frames));
            queues.push(queue);
        }
        tasks.spawn(receive_frames(Arc::clone(tap), from, queues, Arc::clone(links)));
    }
    tasks
}

type Frame = (Instant, Vec<u8>);

/// Reads the frames of port `from`, and queues each for its destination unless the link drops it.
async fn receive_frames(
    tap: Arc<Tun>,
    from: usize,
    queues: Vec<mpsc::Sender<Frame>>,
    links: Arc<Mutex<Links>>,
) -> Result<()> {
    let mut buffer = vec![0; MAX_FRAME_BYTES];
    loop {
        let n = tap.recv(&mut buffer).await.context("cannot read from a TAP interface")?;
        let fate = links.lock().route_frame(from, &buffer[..n]);
        if let Delivery::Arrives { port, after } = fate
            && let Some(queue) = queues.get(port)
        {
            // A full queue drops the frame, as in a real switch.
            drop(queue.try_send((Instant::now() + after, buffer[..n].to_vec())));
        }
    }
}

/// Writes each queued frame to the interface when its delay has elapsed.
async fn deliver(tap: Arc<Tun>, mut frames: mpsc::Receiver<Frame>) -> Result<()> {
    while let Some((due, frame)) = frames.recv().await {
        tokio::time::sleep_until(due).await;
        match tap.send(&frame).await {
            Ok(_) => {}
            Err(e) if e.raw_os_error() == Some(INTERFACE_DOWN_ERRNO) => {}
            Err(e) => return Err(e).context("cannot write to a TAP interface"),
        }
    }
    Ok(())
}
