//! The stored commands and snapshots of cluster version 10.
use dm_proto::raft::Command;
use dm_state::{State, apply, decode, encode};
use prost::Message;

/// A log with a switch, a foreign write, an undone and a complete switch back, and a finish. Each line is a
/// `command` or the `snapshot` at that point, in hexadecimal. Masters have stored such bytes, so the file never changes.
const LOG: &str = include_str!("version10.txt");

#[test]
fn the_log_of_version_10_produces_its_snapshots() {
    let mut state = State::default();
    for (kind, hex) in LOG.lines().map(|line| line.split_once(' ').unwrap()) {
        let bytes = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap());
        let bytes: Vec<u8> = bytes.collect();
        if kind == "command" {
            apply(&mut state, &Command::decode(&bytes[..]).unwrap()).unwrap();
        } else {
            assert_eq!(decode(&bytes).unwrap(), state);
            assert_eq!(encode(&state), bytes);
        }
    }
    assert_eq!(state.cutovers["t"].stage().label(), "finished");
}
