//! Changes single keys of a source's file; all else stays as a person wrote it.
use super::{Flavor, SourceConfig};

/// The file with this value of `enable-relay`.
pub fn with_relay(yaml: &str, enable: bool) -> String {
    match SourceConfig::parse(yaml).is_ok_and(|source| source.relay.enable == enable) {
        true => yaml.to_owned(),
        false => with(yaml, "enable-relay:", &enable.to_string()),
    }
}

/// The file with this `flavor`.
pub fn with_flavor(yaml: &str, flavor: Flavor) -> String {
    match SourceConfig::parse(yaml).is_ok_and(|source| source.flavor == Some(flavor)) {
        true => yaml.to_owned(),
        false => with(yaml, "flavor:", flavor.as_str()),
    }
}

fn with(yaml: &str, key: &str, value: &str) -> String {
    let mut text: String =
        yaml.split_inclusive('\n').filter(|line| !line.starts_with(key)).map(str::to_owned).collect();
    if !text.ends_with('\n') {
        text.push('\n');
    }
    text.push_str(&format!("{key} {value}\n"));
    // One that is written as a single `{…}` stays as it is.
    if SourceConfig::check_yaml(&text).is_ok() { text } else { yaml.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_that_line_changes() {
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
        let told = with_flavor(file, Flavor::MariaDb);
        assert_eq!(told, format!("{file}\nflavor: mariadb\n"));
        assert_eq!(with_flavor(&told, Flavor::MariaDb), told);
        assert_eq!(with_flavor("flavor: ''\nsource-id: s\n", Flavor::MySql), "source-id: s\nflavor: mysql\n");
    }
}
