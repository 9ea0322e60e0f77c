//! Finds the commit that `uringmq --version` prints, and sets how a debug build is linked.
use std::path::Path;
use std::process::Command;

/// The environment variable that supplies the commit if the sources have no git history, as in a container build or a
/// source archive.
const VARIABLE: &str = "URINGMQ_COMMIT";
const DIGITS: usize = 12;

fn main() {
    println!("cargo::rerun-if-env-changed={VARIABLE}");
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        // The tests start this binary thousands of times. As a position-independent executable, it would have 400,000
        // addresses to relocate at each start.
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
    let commit = from_environment().or_else(from_package).or_else(from_checkout);
    println!(
        "cargo::rustc-env={VARIABLE}={}",
        commit.as_deref().map_or("unknown", |hash| &hash[..hash.len().min(DIGITS)])
    );
}

fn is_hash(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn from_environment() -> Option<String> {
    let commit = std::env::var(VARIABLE).ok().filter(|commit| !commit.is_empty())?;
    assert!(is_hash(&commit), "{VARIABLE} must be a commit hash in hexadecimal, not {commit:?}");
    Some(commit)
}

/// Reads the commit that `cargo package` recorded. It is the only hexadecimal string in `.cargo_vcs_info.json`.
fn from_package() -> Option<String> {
    let info = std::fs::read_to_string(".cargo_vcs_info.json").ok()?;
    info.split('"').find(|word| is_hash(word)).map(str::to_owned)
}

fn from_checkout() -> Option<String> {
    // Make sure that the sources were not merely unpacked inside an unrelated repository.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    // Rerun after each commit. A commit changes the branch's ref file; a packed branch has no such file yet, so watch
    // the reflog too. Skip missing paths, which would make cargo rerun this script on every build.
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        if let Some(path) = git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "HEAD"]).filter(|commit| is_hash(commit))
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
