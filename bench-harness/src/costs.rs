//! `uringmq bench costs`: the CPU time of each feature through each interface, at a usual size and at ten times that.
//! It compares each cost with a plain send or pull of the same run, so the figures hold on other hosts.
mod loads;
mod scene;

use crate::support::error::BenchError;
use crate::support::process::{catch_interrupts, check_interrupt};
use clap::Args;
use loads::{LOADS, Load};
use scene::Scene;
use std::path::PathBuf;
use uringmq_bench_report::markdown::table;

const LARGER: u32 = 10;

#[derive(Args, Clone, Debug)]
pub(crate) struct CostsArgs {
    /// The usual size: messages in a topic. There is a topic and a group for every 20, and a member for every 100
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(100..=100_000))]
    messages: u32,
    /// The server's store is made in a new directory below this one, and removed
    #[arg(long, default_value = ".")]
    dir: PathBuf,
    /// A line of the server's configuration
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// The binary of the server and the tools [default: this one]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

pub(crate) fn main(args: CostsArgs) -> Result<(), BenchError> {
    catch_interrupts();
    let usual = measure(&args, args.messages)?;
    let large = measure(&args, LARGER * args.messages)?;
    let heads = ["load", "for each", "CPU µs", "ratio", "to a", "CPU µs at ten times the size", "growth"];
    println!("{}", table(&heads, rows(LOADS, &usual, &large)).trim_end());
    Ok(())
}

/// The CPU time in µs for one unit of each load, on a new server.
fn measure(args: &CostsArgs, messages: u32) -> Result<Vec<f64>, BenchError> {
    eprintln!("measuring with {messages} messages");
    let scene = Scene::start(args, messages)?;
    LOADS.iter().map(|load| check_interrupt().and_then(|()| scene.cost_us(load))).collect()
}

fn rows(loads: &[Load], usual_us: &[f64], large_us: &[f64]) -> Vec<Vec<String>> {
    let row = |(load, (usual, large)): (&Load, (&f64, &f64))| {
        let plain = loads.iter().position(|plain| plain.name == load.plain).expect("the plain loads are listed");
        let [usual, ratio, large, growth] =
            [*usual, usual / usual_us[plain], *large, large / usual].map(|figure| format!("{figure:.1}"));
        vec![load.name.to_owned(), load.unit.name().to_owned(), usual, ratio, load.plain.to_owned(), large, growth]
    };
    loads.iter().zip(usual_us.iter().zip(large_us)).map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cost_is_compared_with_its_plain_load_and_with_itself() {
        let rows = rows(&LOADS[..3], &[4.0, 2.0, 10.0], &[4.0, 1.0, 30.0]);
        assert_eq!(rows[1], ["pull", "message", "2.0", "1.0", "pull", "1.0", "0.5"]);
        assert_eq!(rows[2][2..], ["10.0", "2.5", "send", "30.0", "3.0"]);
    }
}
