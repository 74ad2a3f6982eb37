//! Edits individual settings of a YAML file and keeps all other settings.
use super::node::YamlNode;
use crate::error::{Code, Error};

/// Limits the length of a path, because serialising an arbitrarily deep tree would overflow the stack.
const MAX_DEPTH: usize = 16;

/// Returns the YAML `file` with each path set to its value (YAML or JSON), or removed if the value is `None`.
///
/// A path consists of map keys and list indexes. An index equal to the length of the list appends an entry.
/// Comments are lost.
pub fn with_values(
    file: &str,
    changes: impl IntoIterator<Item = (Vec<String>, Option<String>)>,
) -> Result<String, Error> {
    let mut root = YamlNode::parse(file)?;
    for (path, value) in changes {
        let value = value.as_deref().map(YamlNode::parse).transpose()?;
        let edit_error = |reason: String| {
            let setting = path[..path.len().min(MAX_DEPTH + 1)].join(".");
            Code::ConfigYaml
                .error(format!("cannot change the setting `{setting}`: {reason}"))
                .with_workaround("Correct the name of the setting, or edit the YAML text directly.")
        };
        if path.len() > MAX_DEPTH {
            return Err(edit_error(format!("it is nested more than {MAX_DEPTH} levels deep")));
        }
        set_at_path(&mut root, &path, value).map_err(edit_error)?;
    }
    root.to_yaml()
}

/// Sets or removes the value at `path`. The error names the segment that does not fit `node`.
fn set_at_path(mut node: &mut YamlNode, path: &[String], value: Option<YamlNode>) -> Result<(), String> {
    let (last, parents) = path.split_last().ok_or("its name is empty")?;
    let mismatch = |key: &str| format!("the parent of `{key}` is neither a map nor a list with that index");

    for key in parents {
        node = match find_child(node, key, value.is_some()) {
            Child::At(at) => child_mut(node, at).ok_or_else(|| mismatch(key))?,
            Child::Absent => return Ok(()),
            Child::Impossible => return Err(mismatch(key)),
        };
    }

    let at = match find_child(node, last, value.is_some()) {
        Child::At(at) => at,
        Child::Absent => return Ok(()),
        Child::Impossible => return Err(mismatch(last)),
    };
    match (value, node) {
        (Some(value), node) => *child_mut(node, at).ok_or_else(|| mismatch(last))? = value,
        (None, YamlNode::Map(entries)) => drop(entries.remove(at)),
        (None, YamlNode::List(items)) => drop(items.remove(at)),
        (None, _) => {}
    }
    Ok(())
}

/// Where a node has a child.
enum Child {
    At(usize),
    Absent,
    /// The node is neither a map nor a list with that index.
    Impossible,
}

/// Finds the child `key`, and creates it if `add` is set.
fn find_child(node: &mut YamlNode, key: &str, add: bool) -> Child {
    if add && *node == YamlNode::Null {
        *node = YamlNode::Map(Vec::new());
    }

    match node {
        YamlNode::Null => Child::Absent,
        YamlNode::Map(entries) => {
            if add && entries.iter().all(|(known, _)| known != key) {
                entries.push((key.to_owned(), YamlNode::Null));
            }
            entries.iter().position(|(known, _)| known == key).map_or(Child::Absent, Child::At)
        }
        YamlNode::List(items) => {
            let Ok(at) = key.parse::<usize>() else { return Child::Impossible };
            if add && at == items.len() {
                items.push(YamlNode::Null);
            }
            if at < items.len() { Child::At(at) } else { Child::Impossible }
        }
        _ => Child::Impossible,
    }
}

fn child_mut(node: &mut YamlNode, at: usize) -> Option<&mut YamlNode> {
    match node {
        YamlNode::Map(entries) => entries.get_mut(at).map(|(_, value)| value),
        YamlNode::List(items) => items.get_mut(at),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::is_same_config;

    #[test]
    fn edit_keeps_other_settings() {
        let file = "name: 0001\nbig: 18446744073709551615\nto: {host: h, other: [1, 2]}\nlist: [{id: a}]\n";
        let edit = |path: &str, value: Option<&str>| {
            with_values(file, [(path.split('.').map(str::to_owned).collect(), value.map(str::to_owned))])
        };
        let assert_edit = |path, value, (old, new): (&str, &str)| {
            let edited = edit(path, value).unwrap();
            assert!(is_same_config(&edited, &file.replace(old, new)).unwrap(), "{path}: {edited}");
        };
        assert_edit("to.host", Some("\"1.10\""), ("host: h", "host: '1.10'"));
        assert_edit("to.host", None, ("host: h, ", ""));
        assert_edit("to.session.x", Some("1"), ("2]}", "2], session: {x: 1}}"));
        assert_edit("list.1", Some(r#"{"id": "b"}"#), ("{id: a}", "{id: a}, {id: b}"));
        assert_edit("list.0", None, ("{id: a}", ""));
        assert_edit("absent.key", None, ("", ""));
        for path in ["name.key", "list.5", "list.key", &["a"; MAX_DEPTH + 1].join(".")] {
            assert!(edit(path, Some("1")).unwrap_err().message.contains(path));
        }
    }
}
