//! One run: an operator switches there and back under faults, and the cutover must settle once the faults end.
use std::time::Duration;

use dm_proto::{
    pb::{CutoverOptions, CutoverStage},
    raft::{FinishCutover, StartSwitch, command::Body},
};
use tokio::time::sleep;

use super::{
    faults::MAX_FAULT,
    servers::{Violation, require},
    world::{Defect, History, SharedWorld, TASK, World},
};

const SWITCH_ATTEMPTS: usize = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The operator's next command follows after this many polls, even if the previous switch is still running.
const MAX_POLLS: usize = 80;

pub fn run_seed(seed: u64, defect: Option<Defect>) -> History {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let world = World::create(seed, defect);
        world.lock().bind_new_sources();
        operate(&world).await;
        world.lock().fault_interval = None;
        // Every frozen worker wakes, and every delayed statement arrives.
        sleep(3 * MAX_FAULT).await;
        let mut world = world.lock();
        let result = check_final_state(&world);
        world.check(result);
        std::mem::take(&mut world.history)
    })
}

async fn operate(world: &SharedWorld) {
    for _ in 0..SWITCH_ATTEMPTS {
        start_switch(&mut world.lock());
        for _ in 0..MAX_POLLS {
            sleep(POLL_INTERVAL).await;
            let mut world = world.lock();
            world.run_leader_duty();
            if world.masters.stage().is_settled() {
                break;
            }
        }
    }
    if world.lock().rng.once_in(2) {
        world.lock().propose(finish_command());
        sleep(POLL_INTERVAL).await;
    }
}

fn start_switch(world: &mut World) {
    let options = CutoverOptions {
        back: world.masters.target_in_charge(),
        reverse: !world.rng.once_in(6),
        // The shortest timeouts expire in the middle of a switch without a fault.
        timeout_ms: if world.rng.once_in(4) {
            world.rng.between(30, 200)
        } else {
            world.rng.between(200, 5000)
        },
        ..CutoverOptions::default()
    };
    world.run_application();
    world.propose(Body::StartSwitch(StartSwitch {
        task: TASK.to_owned(),
        options: Some(options),
        ..Default::default()
    }));
}

pub fn finish_command() -> Body {
    Body::FinishCutover(FinishCutover { task: TASK.to_owned(), force: false })
}

fn check_final_state(World { masters, servers, .. }: &World) -> Result<(), Violation> {
    require(masters.stage().is_settled(), Violation::CutoverStalled)?;
    for name in servers.side(masters.target_in_charge()) {
        require(!servers.by_name[name].accounts_locked, Violation::NoWritableSide)?;
        require(servers.is_complete(name), Violation::LostWrite)?;
    }
    let options = masters.cutover().and_then(|cutover| cutover.status.options.clone()).unwrap_or_default();
    let is_replicating = match masters.stage() {
        CutoverStage::CutoverFinished => false,
        CutoverStage::CutoverSwitched => options.reverse,
        _ => true,
    };
    for name in servers.side(!masters.target_in_charge()) {
        if is_replicating {
            require(servers.is_complete(name), Violation::ReplicationStalled)?;
        } else {
            require(servers.by_name[name].has_triggers, Violation::MissingTriggers)?;
        }
    }
    Ok(())
}
