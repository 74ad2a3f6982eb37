//! Sets individual keys of a source file and preserves its comments and formatting.
use super::{Flavor, SourceConfig};

/// Returns the source file with `enable-relay` set to `enable`. A file that is invalid or in flow style
/// (`{…}`) is returned unchanged.
pub fn with_relay(yaml: &str, enable: bool) -> String {
    if SourceConfig::parse(yaml).is_ok_and(|source| source.relay.enable == enable) {
        return yaml.to_owned();
    }
    with_top_level_key(yaml, "enable-relay:", &enable.to_string())
}

/// Returns the source file with `flavor` set. A file that is invalid or in flow style (`{…}`) is returned
/// unchanged.
pub fn with_flavor(yaml: &str, flavor: Flavor) -> String {
    if SourceConfig::parse(yaml).is_ok_and(|source| source.flavor == Some(flavor)) {
        return yaml.to_owned();
    }
    with_top_level_key(yaml, "flavor:", flavor.as_str())
}

/// Removes any line that starts with `key`, which includes the colon, and appends a line with `key` and
/// `value`. Returns `yaml` unchanged if the result would be invalid.
fn with_top_level_key(yaml: &str, key: &str, value: &str) -> String {
    let mut text: String =
        yaml.split_inclusive('\n').filter(|line| !line.starts_with(key)).map(str::to_owned).collect();
    if !text.ends_with('\n') {
        text.push('\n');
    }
    text.push_str(&format!("{key} {value}\n"));

    // A line cannot be appended to a file in flow style (`{…}`).
    if SourceConfig::check_yaml(&text).is_ok() { text } else { yaml.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_edited_line_changes() {
        let file = "source-id: s # mine\nfrom: {host: h, port: 1, user: u}";
        let on = with_relay(file, true);
        assert_eq!(on, format!("{file}\nenable-relay: true\n"));
        assert_eq!(with_relay(&on, true), on);
        assert_eq!(with_relay(&on, false), format!("{file}\nenable-relay: false\n"));
        let flow = "{source-id: s, from: {host: h, port: 1, user: u}}";
        assert_eq!(
            (with_relay(flow, true), with_flavor(flow, Flavor::MySql)),
            (flow.to_owned(), flow.to_owned())
        );
        let edited = with_flavor(file, Flavor::MariaDb);
        assert_eq!(edited, format!("{file}\nflavor: mariadb\n"));
        assert_eq!(with_flavor(&edited, Flavor::MariaDb), edited);
        assert_eq!(with_flavor("flavor: ''\nsource-id: s\n", Flavor::MySql), "source-id: s\nflavor: mysql\n");
    }
}
