//! Samples a seed's size limits, latencies and fault rates.

use synod_record::{ClockParams, DiskParams, NetworkParams, StreamLimits, Tuning};

use super::SeedConfig;
use crate::rng::ScriptRng;
use crate::{FaultClass, Profile};

/// The feature level that introduces streams.
const STREAMS_LEVEL: u32 = 4;

/// Samples the members' size limits and timeouts. Each limit is tiny in some seeds, so that events
/// that occur once per gigabyte in production occur many times per run.
pub(super) fn tuning(config: &SeedConfig, rng: &mut ScriptRng) -> Tuning {
    let timeout_us = config.election_timeout_us;
    let snapshot_percent = match config.profile {
        Profile::Disk | Profile::Storage => 85,
        Profile::Membership => 70,
        Profile::Snapshots => 100,
        Profile::Streams | Profile::ZooKeeper => 85,
        _ => 50,
    };
    let snapshot_after_bytes =
        if rng.percent(snapshot_percent) { rng.log_uniform(1 << 10, 32 << 10) } else { 1 << 24 };
    let append_bytes_max = if rng.percent(40) { rng.log_uniform_u32(1, 1 << 10) } else { 64 << 10 };
    let in_flight_max =
        if rng.percent(50) { rng.uniform_u32(1, 4) } else { rng.uniform_u32(8, 64) };
    let uncommitted_bytes_max =
        if rng.percent(15) { rng.log_uniform_u32(256, 8 << 10) } else { 1 << 20 };
    let history_revisions = match config.profile {
        // Short enough that a snapshot holds less history than a member's watchers have missed.
        Profile::Snapshots | Profile::ZooKeeper if rng.percent(60) => rng.log_uniform(4, 32),
        _ if rng.percent(30) => rng.log_uniform(16, 512),
        _ => 100_000,
    };
    // Retrying before the queue drains only lengthens it, so low throughput needs a longer client
    // timeout.
    let is_low_throughput = in_flight_max < 8 || append_bytes_max < 1 << 10;
    let client_timeout_factor =
        if is_low_throughput { rng.uniform(5, 15) } else { rng.uniform(1, 10) };
    // Sometimes force client sessions to be evicted. That must not make a request run twice, or be
    // reported as not applied when it was.
    let sessions_max = if rng.percent(15) { config.clients / 2 + 1 } else { 0 };
    let session_idle_us = if rng.percent(15) { timeout_us * rng.uniform(2, 20) } else { 0 };
    let limits_replay = config.profile == Profile::Storage && rng.percent(50);
    let replay_bytes_max = if limits_replay { rng.log_uniform_u32(1, 8 << 10) } else { 0 };
    let (feature_level, upgraded_us, record_file_bytes) = match config.profile {
        _ if config.has_streams => stream_params(config, rng),
        // This profile revokes leases conditionally, which the default feature level does not
        // support.
        Profile::Keyspace => (STREAMS_LEVEL, 0, 0),
        _ => (0, 0, 0),
    };
    let small_retention_percent = if config.profile == Profile::Snapshots { 100 } else { 60 };
    Tuning {
        election_timeout_us: timeout_us,
        heartbeat_us: timeout_us / rng.uniform(3, 10),
        segment_bytes: rng.log_uniform_u32(4 << 10, 64 << 10),
        snapshot_after_bytes,
        snapshot_chunk_bytes: rng.log_uniform_u32(64, 8 << 10),
        append_bytes_max,
        in_flight_max,
        retained_bytes_max: if rng.percent(small_retention_percent) {
            rng.log_uniform_u32(1, 4 << 10)
        } else {
            1 << 20
        },
        uncommitted_bytes_max,
        history_revisions,
        sessions_max,
        session_idle_us,
        replay_bytes_max,
        client_timeout_us: timeout_us * client_timeout_factor,
        wait_max_us: 0,
        clients_prefer_own_zone: false,
        has_startup_gate: false,
        checks_only_honest_members: false,
        feature_level,
        upgrade_at_us: upgraded_us,
        quorum: 0,
        record_file_bytes,
        stream_limits: stream_limits(config, rng),
    }
}

/// Returns the feature level, the time at which the last member is upgraded, and the record file
/// size.
fn stream_params(config: &SeedConfig, rng: &mut ScriptRng) -> (u32, u64, u32) {
    let upgraded_us = if rng.percent(25) { rng.uniform(0, config.duration_us / 2) } else { 0 };
    let record_file_bytes = if rng.percent(80) { rng.log_uniform_u32(256, 8 << 10) } else { 0 };
    (STREAMS_LEVEL, upgraded_us, record_file_bytes)
}

/// Samples limits so small that records are dropped and streams are evicted.
fn stream_limits(config: &SeedConfig, rng: &mut ScriptRng) -> Option<StreamLimits> {
    if config.profile != Profile::Streams || rng.percent(50) {
        return None;
    }
    let retained_records = rng.log_uniform(1, 32).try_into().ok()?;
    Some(StreamLimits { retained_records, streams_max: rng.uniform_u32(0, 4) as usize })
}

/// Samples the network parameters. Delays stay well below the election timeout, or no election
/// would succeed.
pub(super) fn network(config: &SeedConfig, rng: &mut ScriptRng) -> NetworkParams {
    let delay_min_us = rng.log_uniform(20, 1_000).min(config.election_timeout_us / 50);
    let is_paxos = config.profile.is_paxos();
    let delay_mean_us = match rng.uniform(0, 9) {
        // Long delays, so that messages of one Paxos ballot arrive during the next.
        0..=3 if is_paxos => {
            rng.log_uniform(config.election_timeout_us / 20, config.election_timeout_us / 8)
        }
        _ if is_paxos => rng.log_uniform(50, config.election_timeout_us / 20),
        0 | 1 => 0,
        2..=6 => rng.log_uniform(50, 2_000),
        _ => rng.log_uniform(500, config.election_timeout_us / 20),
    };
    let has_loss = config.is_enabled(FaultClass::Loss);
    let corrupts_chunks = config.profile == Profile::Snapshots;
    let has_duplicates = config.is_enabled(FaultClass::Duplicate);
    let zone_count = rng.uniform_u32(2, 3);
    let has_zones = rng.percent(15);
    let (zones, client_zones, zone_delay_us) = if has_zones {
        let zone = |_| rng.uniform_u32(0, zone_count - 1);
        let node_zones: Vec<u32> = (0..config.members + config.clients).map(zone).collect();
        let (zones, client_zones) = node_zones.split_at(config.members as usize);
        let delay = |rng: &mut ScriptRng, from, to| {
            if from == to { 0 } else { rng.log_uniform(100, config.election_timeout_us / 15) }
        };
        let rows = (0..zone_count)
            .map(|from| (0..zone_count).map(|to| delay(rng, from, to)).collect::<Vec<u64>>());
        (zones.to_vec(), client_zones.to_vec(), rows.collect())
    } else {
        (Vec::new(), Vec::new(), Vec::new())
    };
    NetworkParams {
        delay_min_us,
        delay_mean_us,
        loss_ppm: sample_rate_ppm(
            has_loss,
            if corrupts_chunks { 20 } else { 80 },
            if is_paxos { 700_000 } else { 300_000 },
            rng,
        ),
        duplicate_ppm: sample_rate_ppm(has_duplicates, 70, 500_000, rng),
        replay_ppm: sample_rate_ppm(has_duplicates, 70, 300_000, rng),
        corrupt_ppm: sample_rate_ppm(has_loss, 30, 50_000, rng),
        chunk_damage_ppm: sample_rate_ppm(has_loss && corrupts_chunks, 95, 300_000, rng),
        zones,
        zone_delay_us,
        client_zones,
    }
}

pub(super) fn disk(config: &SeedConfig, rng: &mut ScriptRng) -> DiskParams {
    let is_slow = rng.percent(30);
    let is_paxos = config.profile.is_paxos();
    let sync_mean_us = if is_paxos {
        rng.log_uniform(50, config.election_timeout_us / if is_slow { 5 } else { 15 })
    } else if is_slow {
        config.election_timeout_us / 20
    } else {
        rng.log_uniform(50, 3_000)
    };
    let is_hdd = config.profile == Profile::Storage && rng.percent(40);
    DiskParams {
        // A hard disk syncs in 10 ms, so a slow sync takes a second. The cap lets elections still
        // succeed.
        sync_min_us: if is_hdd {
            (config.election_timeout_us / 8).min(10_000)
        } else {
            rng.log_uniform(20, 500)
        },
        sync_mean_us,
        slow_ppm: sample_rate_ppm(
            config.is_enabled(FaultClass::Disk),
            60,
            if is_paxos { 2_000 } else { 50_000 },
            rng,
        ),
        capacity_bytes: 0,
    }
}

/// Samples clock offsets of seconds and drift of up to 5%. Some safety seeds drift by up to 50%,
/// since correctness must not depend on clocks.
pub(super) fn clock(config: &SeedConfig, rng: &mut ScriptRng) -> ClockParams {
    if !config.is_enabled(FaultClass::Clock) {
        return ClockParams::default();
    }
    let sample_signed = |rng: &mut ScriptRng, max: u64| {
        let sample = i64::try_from(rng.uniform(0, max)).expect("offset fits i64");
        if rng.percent(50) { -sample } else { sample }
    };
    let offset_us = (0..config.members).map(|_| sample_signed(rng, 10_000_000)).collect();
    let has_extreme_drift = config.profile == Profile::Safety && rng.percent(25);
    let max = if has_extreme_drift { 500_000 } else { 50_000 };
    let rate =
        |rng: &mut ScriptRng| i32::try_from(sample_signed(rng, max)).expect("drift fits i32");
    let rate_ppm = (0..config.members).map(|_| rate(rng)).collect();
    ClockParams { offset_us, rate_ppm, origin_us: 0 }
}

/// Samples a fault rate of up to `max` parts per million. The rate is nonzero with probability
/// `percent`, and only if `is_enabled`.
fn sample_rate_ppm(is_enabled: bool, percent: u32, max: u32, rng: &mut ScriptRng) -> u32 {
    let sample =
        if rng.percent(70) { rng.log_uniform_u32(500, max) } else { rng.uniform_u32(max / 2, max) };
    if rng.percent(percent) && is_enabled { sample } else { 0 }
}
