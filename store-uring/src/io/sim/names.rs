//! The directory entries of the simulated disk. A change to them becomes durable only when its directory is synced.
use std::collections::BTreeMap;
use std::path::{Component, Path};

/// A normalized path, held as a string because strings compare much faster than paths.
pub(super) type Name = String;
pub(super) type Names = BTreeMap<Name, Node>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Node {
    Dir,
    File(u64),
}

#[derive(Clone, Debug)]
pub(super) enum NameChange {
    Put(Name, Node),
    Gone(Name),
    Moved(Name, Name),
}

/// Normalizes a path by removing `.` components and repeated slashes.
pub(super) fn clean(path: &Path) -> Name {
    let mut name = Name::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::RootDir => name.push('/'),
            part => {
                if !name.is_empty() && !name.ends_with('/') {
                    name.push('/');
                }
                name.push_str(part.as_os_str().to_str().expect("tests name files in UTF-8"));
            }
        }
    }
    if name.is_empty() { "/".to_owned() } else { name }
}

pub(super) fn parent(name: &str) -> &str {
    match name.rfind('/') {
        Some(at) if at > 0 => &name[..at],
        _ => "/",
    }
}

/// Yields `name` and its ancestor directories, excluding the root.
pub(super) fn ancestors(name: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(name), |name| Some(parent(name))).take_while(|name| *name != "/")
}

/// Yields all entries under `dir`, at any depth, with their paths relative to it.
pub(super) fn below<'a>(names: &'a Names, dir: &str) -> impl Iterator<Item = (&'a str, Node)> + use<'a> {
    let prefix = if dir == "/" { dir.to_owned() } else { format!("{dir}/") };
    let found = names.range(prefix.clone()..).take_while({
        let prefix = prefix.clone();
        move |(name, _)| name.starts_with(&prefix)
    });
    found.map(move |(name, node)| (&name[prefix.len()..], *node))
}

impl NameChange {
    pub(super) fn dirs(&self) -> [&str; 2] {
        match self {
            NameChange::Put(p, _) | NameChange::Gone(p) => [parent(p), parent(p)],
            NameChange::Moved(a, b) => [parent(a), parent(b)],
        }
    }
    pub(super) fn apply(&self, names: &mut Names) {
        match self {
            NameChange::Put(p, node) => {
                names.insert(p.clone(), *node);
            }
            NameChange::Gone(p) => {
                names.remove(p);
            }
            NameChange::Moved(from, to) => {
                let inside: Vec<Name> = below(names, from).map(|(rest, _)| rest.to_owned()).collect();
                for rest in inside {
                    let node = names.remove(&format!("{from}/{rest}")).expect("just listed");
                    names.insert(format!("{to}/{rest}"), node);
                }
                if let Some(node) = names.remove(from) {
                    names.insert(to.clone(), node);
                }
            }
        }
    }
}
