//! `top`: a live view of the whole cluster.

use super::overview::{self, unsupported_command_error};
use crate::args::Top;
use crate::client::{CallOptions, ClusterClient};
use crate::context::Context;
use crate::failure::Failure;
use crate::files::resolve_task_name;
use crate::jsonpb;
use crate::terminal::{FullScreen, Key, Screen, escape_controls_in_json};
use crate::view::LiveView;
use dm_proto::pb::{GetHistoryRequest, GetOverviewResponse};
use std::cell::RefCell;
use std::time::{Duration, Instant};

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the keyboard and the screen size are polled.
const INPUT_POLL_INTERVAL: Duration = Duration::from_millis(50);
const REDRAW_INTERVAL: Duration = Duration::from_millis(250);

/// Fetches the data of the live view for the selected task and sources.
struct OverviewPoller {
    masters: ClusterClient,
    task: String,
    sources: Vec<String>,
}

/// Shows the live view until the user quits. Without a capable terminal, returns the view once as text.
pub(super) async fn run_top(context: &Context, args: Top, sources: Vec<String>) -> Result<String, Failure> {
    let task = args.task.map(resolve_task_name).unwrap_or_default();
    let mut poller = OverviewPoller { masters: context.masters.clone(), task, sources };
    if context.prints_strict_json() {
        let response = poller.fetch().await?;
        let stdout =
            escape_controls_in_json(&jsonpb::format_message(&response, "GetOverviewResponse")?) + "\n";
        return if response.result {
            Ok(stdout)
        } else {
            Err(Failure::Report { code: 1, stdout, error: Some(response.msg) })
        };
    }

    let live = RefCell::new(LiveView::default());
    // An error in the first request, such as an unknown task, fails the command.
    poller.refresh(&live).await?;
    let screen = Screen::detect();
    if !screen.supports_escapes {
        if let Some(response) = &live.borrow().without_leader {
            return Err(overview::quorum_loss_failure(response));
        }
        return Ok(live.borrow().render_all(&Screen { rows: usize::MAX, ..screen }) + "\n");
    }

    let refresh_loop = async {
        loop {
            tokio::time::sleep(REFRESH_INTERVAL).await;
            let result = poller.refresh(&live).await;
            live.borrow_mut().error = result.err().map(|failure| failure.text());
        }
    };
    let shown = tokio::select! {
        shown = run_display_loop(&live) => shown,
        never = refresh_loop => never,
    };
    shown.map_err(|error| Failure::message(format!("cannot control the terminal: {error}")))?;
    Ok(String::new())
}

impl OverviewPoller {
    async fn fetch(&mut self) -> Result<GetOverviewResponse, Failure> {
        let response = overview::fetch_overview_or_quorum_loss(
            &mut self.masters,
            &self.task,
            &self.sources,
            REQUEST_TIMEOUT,
        );
        response.await?.ok_or_else(|| unsupported_command_error("top"))
    }

    /// Fetches the overview and the cluster events, and stores them in `live`. Also adds the other masters'
    /// addresses to the client.
    async fn refresh(&mut self, live: &RefCell<LiveView>) -> Result<(), Failure> {
        let response = self.fetch().await;
        live.borrow_mut().without_leader = None;
        let response = response?;
        if let Some(loss) = &response.quorum_loss {
            self.masters.add_addresses(loss.peers.iter().map(|peer| peer.address.clone()));
            live.borrow_mut().without_leader = Some(response);
            return Ok(());
        }
        if !response.result {
            return Err(Failure::message(response.msg));
        }

        // Learn the other masters' addresses, because the only master that the user specified may fail.
        self.masters.add_addresses(response.masters.iter().map(|master| master.address.clone()));
        live.borrow_mut().overview = Some((response, Instant::now()));
        live.borrow_mut().error = None;

        let request = GetHistoryRequest { events_only: true, ..Default::default() };
        let options = CallOptions { timeout: Some(REQUEST_TIMEOUT), ..Default::default() };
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
async fn run_display_loop(live: &RefCell<LiveView>) -> std::io::Result<()> {
    let mut terminal = FullScreen::enter()?;
    let mut drawn: Option<(Screen, Instant)> = None;
    loop {
        let keys = terminal.read_keys()?;
        let screen = Screen::detect();
        if keys.contains(&Key::Quit) {
            return Ok(());
        }
        for key in &keys {
            live.borrow_mut().scroll(*key, &screen);
        }

        let is_outdated =
            drawn.is_none_or(|(previous, at)| previous != screen || at.elapsed() >= REDRAW_INTERVAL);
        if !keys.is_empty() || is_outdated {
            if !terminal.draw(&screen, &live.borrow_mut().render_frame(&screen)) {
                return Ok(());
            }
            drawn = Some((screen, Instant::now()));
        }
        tokio::time::sleep(INPUT_POLL_INTERVAL).await;
    }
}
