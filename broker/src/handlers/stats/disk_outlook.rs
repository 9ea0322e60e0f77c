//! Warns long before the disk is full, and names what holds the most of it. Runs on shard 0 of every replica.
//!
//! Each check takes what a short disk could free off the disk's use, and adds the rest to a [`Trend`]. The result is a
//! finding, two metrics, and `diskFullInHours` in the runtime info.
use super::holders;
use crate::delivery::owed::{self, Holder};
use crate::handlers::Services;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;
use uringmq_broker_rules::config::CleanForcibly;
use uringmq_broker_rules::disk_outlook::{Forecast, Limits, Trend, Window};
use uringmq_broker_rules::findings::Level;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::off_shard::run_off_shard;
use uringmq_broker_shard::base::store_settings::StoreSettings;
use uringmq_broker_shard::periodic::Task;
use uringmq_monitor::metrics::{Metrics, names as m};
use uringmq_store::StoreError;
use uringmq_store::commit_log::places;
use uringmq_store::io::{Io as _, Space};

const FINDING: &str = "diskOutlook";
/// The period of the check, as a multiple of `cleanResourceInterval`.
const INTERVALS: u32 = 6;
/// The number of holders in the metrics.
const HOLDERS_MAX: usize = 10;
/// A holder with less than this share of the disk's use is not named, because freeing it would not help.
const HOLDER_PERCENT_MIN: u64 = 1;

/// The result of the last check.
#[derive(Default)]
pub(super) struct Outlook {
    forecast: Option<Forecast>,
    /// The largest first.
    holders: Vec<Holder>,
}

impl Outlook {
    pub(super) fn add_metrics(&self, out: &mut Metrics) {
        if let Some(forecast) = self.forecast {
            out.set(m::DISK_FULL_IN, (forecast.hours * 3600.0).round());
        }
        self.holders.iter().for_each(|holder| holders::add_metric(holder, out));
    }
}

/// One disk, or all of the commit log's writable directories together.
#[derive(Clone, Copy, Default)]
struct Volume {
    total_bytes: u64,
    used_bytes: u64,
    /// The use from which sends are refused.
    full_bytes: u64,
}

impl Volume {
    fn of(shard: &Shard, spaces: impl IntoIterator<Item = Space>) -> Volume {
        let policy = shard.config().retention_policy();
        let mut sum = Volume::default();
        for space in spaces {
            let used_bytes = space.total_bytes.saturating_sub(space.free_bytes);
            sum.total_bytes += space.total_bytes;
            sum.used_bytes += used_bytes;
            // One directory that is over its limit takes no space from the others.
            sum.full_bytes += policy.full_at(space).max(used_bytes);
        }
        sum
    }

    fn used_percent(&self) -> u64 {
        (self.used_bytes * 100).checked_div(self.total_bytes).unwrap_or(0)
    }
}

#[derive(Default)]
struct Trends {
    log: Trend,
    /// The disk of the kept files, if the commit log is not on it.
    root: Trend,
}

/// A multiple of `cleanResourceInterval`.
pub(super) fn intervals(shard: &Shard, count: u32) -> Duration {
    Duration::from_millis(shard.config().clean_interval_ms.max(100)).saturating_mul(count)
}

/// Checks the disk periodically, until shutdown.
pub(crate) async fn watch(services: &'static Services) {
    let shard = &services.shard;
    // The first check reads the entries of all backlogs, which should not compete with the start.
    shard.sleep(intervals(shard, 1)).await;
    let mut trends = Trends::default();
    shard.every(Task::CheckDisk, || intervals(shard, INTERVALS), async || check(services, &mut trends).await).await;
}

async fn check(services: &'static Services, trends: &mut Trends) -> Result<(), StoreError> {
    let shard = &services.shard;
    let mut holders = owed::holders(services.pop).await?;
    let config = shard.config();
    let dirs = config.log_dirs();
    let freeable_bytes = freeable_bytes(shard, dirs.writable(), &holders).await;
    let log =
        Volume::of(shard, places::spaces(&shard.io, &dirs).await.into_iter().take(dirs.writable().len()).flatten());
    // If no directory is available, retention logs that itself.
    if log.total_bytes == 0 {
        return Ok(());
    }
    let mut volumes = vec![(log, freeable_bytes, &mut trends.log)];
    if are_on_two_devices([&config.store_root, dirs.first()]).await
        && let Ok(space) = shard.io.space(&config.store_root).await
    {
        volumes.push((Volume::of(shard, [space]), 0, &mut trends.root));
    }
    let mut forecasts = Vec::new();
    for (volume, freeable_bytes, trend) in &mut volumes {
        trend.add(shard.steady_ms(), volume.used_bytes.saturating_sub(*freeable_bytes));
        forecasts.extend(trend.forecast(Limits {
            full_bytes: volume.full_bytes,
            noise_bytes: config.segment_bytes,
            warning_hours: config.disk_warning_hours,
        }));
    }
    let forecast = forecasts.into_iter().min_by(|a, b| b.is_near.cmp(&a.is_near).then(a.hours.total_cmp(&b.hours)));
    let fullest = volumes.iter().map(|(volume, ..)| *volume).max_by_key(Volume::used_percent).unwrap_or(log);

    shard.marks.disk_hours_left.store(forecast.map_or(u64::MAX, |it| it.hours as u64), Ordering::Relaxed);
    let (level, text) = finding(shard, forecast, fullest, holders.first());
    shard.findings.set(FINDING, level, text);
    holders.truncate(HOLDERS_MAX);
    services.admin.set_outlook(Outlook { forecast, holders });
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "runs off the shard")]
async fn are_on_two_devices(dirs: [&Path; 2]) -> bool {
    let dirs = dirs.map(Path::to_owned);
    let [one, other] = run_off_shard(usize::MAX, move || dirs.map(|dir| Some(dir.metadata().ok()?.dev()))).await;
    one != other
}

/// The space of the segments in `dirs` that holds nothing which must stay. That includes the unwritten ones, because
/// their space is taken at once, and would look like sudden growth.
async fn freeable_bytes(shard: &Shard, dirs: &[PathBuf], holders: &[Holder]) -> u64 {
    let mut segments = 0;
    for dir in dirs {
        // A directory that is unavailable is not part of the volume either.
        let names = shard.io.list(dir).await.unwrap_or_default();
        segments += names.iter().filter(|name| name.to_string_lossy().parse::<u64>().is_ok()).count() as u64;
    }
    let config = shard.config();
    let staying_bytes = match config.clean_forcibly {
        CleanForcibly::Auto => holders.iter().map(|holder| holder.logged_bytes).sum(),
        CleanForcibly::Always => 0,
        CleanForcibly::Never => shard.marks.readable().0.saturating_sub(shard.marks.min().0),
    };
    (segments * config.segment_bytes).saturating_sub(staying_bytes)
}

fn finding(shard: &Shard, forecast: Option<Forecast>, fullest: Volume, largest: Option<&Holder>) -> (Level, String) {
    let has_members = |group: &str| shard.groups.borrow().get(group).is_some_and(|group| group.online.is_some());
    let holder = largest
        .filter(|holder| holder.bytes * 100 >= fullest.used_bytes * HOLDER_PERCENT_MIN)
        .map(|holder| holders::describe(holder, has_members));
    let percent = fullest.used_percent();
    let is_short = percent >= u64::from(shard.config().retention_policy().max_used_percent);
    match (forecast, holder) {
        (Some(forecast), holder) if forecast.is_near => {
            let cause = match &holder {
                Some(holder) => holder.as_str(),
                None if shard.config().clean_forcibly == CleanForcibly::Never => {
                    "add space, or let it delete consumed messages early with cleanFileForciblyEnable=auto"
                }
                None => "no topic holds much of it; add space, or remove other files",
            };
            (Level::Warning, format!("{}; {cause}", show_forecast(forecast)))
        }
        // Without a holder there is nothing to add to `doctor`'s own check of the disk.
        (_, Some(holder)) if is_short => (Level::Warning, format!("its disk is {percent} % full; {holder}")),
        (Some(forecast), _) => (Level::Fine, show_forecast(forecast)),
        (None, _) => (Level::Fine, "its disk is not known to be filling up".to_owned()),
    }
}

fn show_forecast(forecast: Forecast) -> String {
    let time = match forecast.hours as u64 {
        // Steps keep the finding's text from changing with each estimate.
        ..2 => format!("less than {} minutes", (forecast.hours * 6.0) as u64 * 10 + 10),
        hours @ ..48 => format!("about {hours} hours"),
        hours => format!("about {} days", hours / 24),
    };
    match forecast.window {
        Window::Hour => format!("at the last hour's rate, the disk fills up and sends are refused in {time}"),
        Window::Day => format!("at the last day's rate, the disk fills up and sends are refused in {time}"),
    }
}
