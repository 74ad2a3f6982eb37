//! `top`: a live view of the whole cluster.

use super::overview::{self, unknown_to_masters};
use crate::args::Top;
use crate::client::{CallOptions, Masters};
use crate::context::Context;
use crate::failure::Failure;
use crate::files::task_name;
use crate::terminal::{FullScreen, Key, Screen};
use crate::view::Live;
use dm_proto::pb::GetHistoryRequest;
use std::cell::RefCell;
use std::time::{Duration, Instant};

const ASK_EVERY: Duration = Duration::from_secs(1);
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// How often the keyboard and the screen size are polled.
const LOOK_EVERY: Duration = Duration::from_millis(50);
const DRAW_EVERY: Duration = Duration::from_millis(250);

/// Fetches the data of the live view for the selected task and sources.
struct Question {
    masters: Masters,
    task: String,
    sources: Vec<String>,
}

/// Shows the live view until the user quits. Without a capable terminal, returns the view once as text.
pub(super) async fn run(context: &Context, args: Top, sources: Vec<String>) -> Result<String, Failure> {
    let task = args.task.map(task_name).unwrap_or_default();
    let mut poller = Question { masters: context.masters.clone(), task, sources };
    let live = RefCell::new(Live::default());
    // An error in the first request, such as an unknown task, fails the command.
    poller.ask(&live).await?;
    let screen = Screen::now();
    if !screen.moves_cursor {
        return Ok(live.borrow().text(&Screen { rows: usize::MAX, ..screen }) + "\n");
    }
    let ask = async {
        loop {
            tokio::time::sleep(ASK_EVERY).await;
            let result = poller.ask(&live).await;
            live.borrow_mut().trouble = result.err().map(|failure| match failure {
                Failure::Message(message) => message,
                other => other.texts().1,
            });
        }
    };
    tokio::select! {
        shown = show(&live) => shown.map(|()| String::new()).map_err(|e| Failure::message(format!("cannot control the terminal: {e}"))),
        never = ask => never,
    }
}

impl Question {
    /// Fetches the overview and the cluster events, and stores them in `live`.
    async fn ask(&mut self, live: &RefCell<Live>) -> Result<(), Failure> {
        let response = overview::ask(&mut self.masters, &self.task, &self.sources, ANSWER_WITHIN).await?;
        let response = response.ok_or_else(|| unknown_to_masters("top"))?;
        if !response.result {
            return Err(Failure::message(response.msg));
        }
        // Learn the other masters' addresses, because the only master that the user specified may fail.
        self.masters.learn(response.masters.iter().map(|master| master.address.clone()));
        live.borrow_mut().seen = Some((response, Instant::now()));
        live.borrow_mut().trouble = None;
        let request = GetHistoryRequest { events_only: true, ..Default::default() };
        let options = CallOptions { timeout: Some(ANSWER_WITHIN), ..Default::default() };
        let history = self.masters.call(request, options, async |mut c, r| c.get_history(r).await).await?;
        if !history.result {
            return Err(Failure::message(history.msg));
        }
        live.borrow_mut().events = history.events;
        Ok(())
    }
}

/// Redraws the screen and handles keys until the user quits. It never waits for a master, so the view stays
/// responsive during an outage.
async fn show(live: &RefCell<Live>) -> std::io::Result<()> {
    let mut terminal = FullScreen::enter()?;
    let mut drawn: Option<(Screen, Instant)> = None;
    loop {
        let (keys, screen) = (terminal.keys()?, Screen::now());
        if keys.contains(&Key::Quit) {
            return Ok(());
        }
        keys.iter().for_each(|key| live.borrow_mut().scroll(*key, &screen));
        if !keys.is_empty() || drawn.is_none_or(|(on, at)| on != screen || at.elapsed() >= DRAW_EVERY) {
            if !terminal.draw(&screen, &live.borrow_mut().picture(&screen)) {
                return Ok(());
            }
            drawn = Some((screen, Instant::now()));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
