//! Injects disk corruption, restricted to damage that the cluster must be able to repair. Each
//! injector returns whether it damaged anything.
//!
//! A cluster can repair only a minority's loss, and only if the affected member can detect it.
//! Arbitrary damage is therefore limited to a minority of the voters
//! ([`can_lose_disk`](crate::world::World::can_lose_disk)). Beyond that, only log entries are
//! damaged, and only while the leader's disk has an intact copy of each.
//!
//! In both cases the log must prove that the bytes were durable. Each frame records the start of
//! its batch, before which everything was synced, and a separate ring file records the end of the
//! acknowledged data. Other bytes are left alone, because their corruption is indistinguishable
//! from a torn write.

use synod_base::{ClusterId, LogIndex, Xoshiro256};
use synod_record::CrashRetention;
use synod_wal::{FileName, FrameCodec, FrameKind, ModelDisk, acknowledged_end};

use crate::keyed_rng::RngDomain;
use crate::node::SimNode;
use crate::world::World;

/// The unit of atomic writes, in bytes.
const SECTOR: usize = 512;

/// The unit of read errors, in bytes.
const PAGE: usize = 4096;

/// The cluster id of every simulated run.
pub(crate) const CLUSTER: ClusterId = ClusterId::new(0x5eed);

/// A byte range that may be damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct DamageSite {
    file: FileName,
    start: usize,
    end: usize,
    /// Whether the range is a log entry, as opposed to metadata or a snapshot.
    is_entry: bool,
}

impl<G: SimNode> World<'_, G> {
    /// Crashes the member and corrupts a few durable bytes, or occasionally deletes its identity
    /// file.
    pub(crate) fn corrupt_bytes(
        &mut self,
        member_number: u32,
        site_seed: u64,
        down_us: u64,
    ) -> bool {
        self.crash_and_damage(member_number, site_seed, down_us, |disk, sites, rng| {
            let allows_any_site = sites.iter().any(|site| !site.is_entry);
            if rng.chance(60_000) && allows_any_site && disk.files().contains(&FileName::Format) {
                disk.lose_file(FileName::Format);
                return Some(false);
            }
            let site = choose_site(sites, rng)?;
            let len = (site.end - site.start).min(1 + random_index(rng, 64));
            let start = site.start + random_index(rng, site.end - site.start - len + 1);
            let mask = u8::try_from(1 + rng.below(255)).expect("mask fits in a byte");
            disk.flip_bits(site.file, start as u64, len, mask);
            Some(site.is_entry)
        })
    }

    /// Crashes the member and makes a page of durable bytes unreadable.
    pub(crate) fn make_page_unreadable(
        &mut self,
        member_number: u32,
        site_seed: u64,
        down_us: u64,
    ) -> bool {
        self.crash_and_damage(member_number, site_seed, down_us, |disk, sites, rng| {
            let (file, start, is_entry) = *choose(&covered_blocks(sites, PAGE), rng)?;
            disk.make_unreadable(file, start as u64);
            Some(is_entry)
        })
    }

    /// Crashes the member and deletes a log segment whose existence the ring file proves.
    pub(crate) fn lose_segment(
        &mut self,
        member_number: u32,
        site_seed: u64,
        down_us: u64,
    ) -> bool {
        self.crash_and_damage(member_number, site_seed, down_us, |disk, sites, rng| {
            let (last_acknowledged_segment, _) = acknowledged_end(CLUSTER, &disk.content(FileName::Ring)?)?;
            let is_proven = |file: &FileName| {
                matches!(*file, FileName::Segment { sequence, .. } if sequence <= last_acknowledged_segment)
            };
            // A segment also holds metadata frames, so it may be deleted only if those may be
            // damaged.
            let metadata_sites = sites.iter().filter(|site| !site.is_entry);
            let files: Vec<FileName> = metadata_sites.map(|site| site.file).filter(is_proven).collect();
            let file = if rng.chance(500_000) { files.last() } else { choose(&files, rng) };
            disk.lose_file(*file?);
            Some(false)
        })
    }

    /// Silently corrupts a byte of a running member's newest snapshot.
    pub(crate) fn corrupt_snapshot(&mut self, member_number: u32, site_seed: u64) -> bool {
        let mut rng =
            self.ctx.rngs.rng(RngDomain::StorageFault, u64::from(member_number), site_seed);
        let member = self.member(member_number);
        let disk = &mut member.drive.model;
        let newest = disk.files().into_iter().rfind(|file| matches!(file, FileName::Snapshot(_)));
        let Some(file) = newest.filter(|_| member.node.is_some()) else { return false };
        let len = disk.len(file).unwrap_or(0);
        if len == 0 {
            return false;
        }
        let mask = u8::try_from(1 + rng.below(255)).expect("mask fits in a byte");
        disk.flip_bits(file, random_index(&mut rng, len) as u64, 1, mask);
        member.corrupt_snapshot = Some(file);
        self.ctx.stats.damages += 1;
        true
    }

    /// Crashes the member and simulates a misdirected or lost write.
    pub(crate) fn swap_sector(
        &mut self,
        member_number: u32,
        site_seed: u64,
        is_lost: bool,
        down_us: u64,
    ) -> bool {
        self.crash_and_damage(member_number, site_seed, down_us, |disk, sites, rng| {
            if !is_lost && rng.chance(500_000) {
                return misdirect_write(disk, sites, rng);
            }
            let sectors = covered_blocks(sites, SECTOR);
            let (file, start, is_entry) = *choose(&sectors, rng)?;
            let frame_starts: Vec<usize> =
                sites.iter().filter(|site| site.file == file).map(|site| site.start).collect();
            let other = choose(&sectors, rng).filter(|(_, offset, _)| *offset != start);
            let content = disk.content(file)?;
            let replacement = if is_lost {
                // A write covers whole frames, so the bytes before the sector's first frame come
                // from an earlier write.
                let starts_in_sector =
                    frame_starts.iter().filter(|offset| (start..start + SECTOR).contains(*offset));
                let lost_from = starts_in_sector.copied().next().unwrap_or(start);
                let mut previous_contents = content[start..start + SECTOR].to_vec();
                previous_contents[lost_from - start..].fill(0);
                previous_contents
            } else {
                let (other, offset, _) = *other?;
                disk.content(other)?[offset..offset + SECTOR].to_vec()
            };
            if replacement == content[start..start + SECTOR] {
                return None;
            }
            disk.damage(file, |bytes| bytes[start..start + SECTOR].copy_from_slice(&replacement));
            Some(is_entry)
        })
    }

    /// Crashes the member and calls `corrupt` with the ranges that may be damaged. `corrupt`
    /// returns whether it hit only log entries, or `None` if it changed nothing.
    fn crash_and_damage(
        &mut self,
        member_number: u32,
        site_seed: u64,
        down_us: u64,
        corrupt: impl FnOnce(&mut ModelDisk, &[DamageSite], &mut Xoshiro256) -> Option<bool>,
    ) -> bool {
        if !self.member(member_number).is_up() {
            return false;
        }
        let mut rng =
            self.ctx.rngs.rng(RngDomain::StorageFault, u64::from(member_number), site_seed);
        // Stream records can only be repaired from peers, so target them only if the cluster can
        // afford to lose this member.
        let prefers_records = site_seed.is_multiple_of(3) && self.can_lose_disk(member_number);
        let allows_any_site = self.members.len() == 1 || self.can_lose_disk(member_number);
        self.crash_for(member_number, CrashRetention::All, down_us, true);
        let newest = self.members.iter().map(|member| member.status().last_index).max();
        let member = self.member(member_number);
        member.drive.sync_all();
        let mut sites = damage_sites(&member.drive.model, rng.chance(250_000), prefers_records);
        sites.retain(|site| allows_any_site || site.is_entry);
        let Some(is_entry) = corrupt(&mut member.drive.model, &sites, &mut rng) else {
            return false;
        };
        member.damaged_until = Some(newest.unwrap_or(LogIndex::ZERO));
        member.may_refuse_start |= !is_entry;
        self.ctx.stats.damages += 1;
        true
    }
}

/// Overwrites a frame with another of the same length, as a misdirected write would. This is
/// detectable only because a frame's checksum depends on its location.
fn misdirect_write(
    disk: &mut ModelDisk,
    sites: &[DamageSite],
    rng: &mut Xoshiro256,
) -> Option<bool> {
    let frames: Vec<DamageSite> = sites
        .iter()
        .filter(|site| matches!(site.file, FileName::Segment { .. }))
        .copied()
        .collect();
    // Half of the time, target the rare frames that hold the term and vote.
    let metadata_sites = frames.iter().filter(|site| !site.is_entry).copied().collect::<Vec<_>>();
    let targets = if rng.chance(500_000) { &metadata_sites } else { &frames };
    let target = *choose(targets, rng)?;
    let len = |site: &DamageSite| site.end - site.start;
    let has_same_len = |site: &&DamageSite| **site != target && len(site) == len(&target);
    let sources: Vec<DamageSite> = frames.iter().filter(has_same_len).copied().collect();
    let source = *choose(&sources, rng)?;
    let bytes = disk.content(source.file)?[source.start..source.end].to_vec();
    disk.damage(target.file, |content| content[target.start..target.end].copy_from_slice(&bytes));
    Some(target.is_entry)
}

/// Returns the record files that a snapshot refers to. They were synced before the snapshot.
fn record_sites(disk: &ModelDisk, snapshot: Option<&FileName>) -> Vec<DamageSite> {
    let Some(snapshot) = snapshot else { return Vec::new() };
    let read = |offset, len| disk.read(*snapshot, offset, len).ok_or("failed to read the snapshot");
    let files = synod_replica::snapshot_records(read).unwrap_or_default();
    let site = |(file, len)| {
        let end = usize::try_from(len).expect("file length fits in usize");
        DamageSite { file, start: 0, end, is_entry: false }
    };
    files.into_iter().map(site).collect()
}

/// Returns the ranges that may be damaged: provably durable log frames, the newest snapshot, or its
/// record files.
fn damage_sites(
    disk: &ModelDisk,
    prefers_snapshot: bool,
    prefers_records: bool,
) -> Vec<DamageSite> {
    let files = disk.files();
    let newest = files.iter().rev().find(|file| matches!(file, FileName::Snapshot(_)));
    if let Some(file) = newest
        && prefers_snapshot
    {
        let end = disk.len(*file).unwrap_or(0);
        return vec![DamageSite { file: *file, start: 0, end, is_entry: false }];
    }
    let records = record_sites(disk, newest);
    if !records.is_empty() && prefers_records {
        return records;
    }
    let mut sites = Vec::new();
    let segments: Vec<FileName> =
        files.into_iter().filter(|file| matches!(file, FileName::Segment { .. })).collect();
    let ring = disk.content(FileName::Ring).unwrap_or_default();
    let acknowledged = acknowledged_end(CLUSTER, &ring);
    for (index, file) in segments.iter().enumerate() {
        let is_newest = index + 1 == segments.len();
        // A segment with an unreadable sector yields no sites.
        let segment_frames = intact_frames(*file, &disk.content(*file).unwrap_or_default());
        let acknowledged_len = match (acknowledged, file) {
            (Some((segment, end)), FileName::Segment { sequence, .. }) if segment == *sequence => {
                end as usize
            }
            _ => 0,
        };
        let proven = match segment_frames.last() {
            Some((_, _, batch, _)) if is_newest => acknowledged_len.max(*batch),
            _ => usize::MAX,
        };
        let proven = segment_frames.iter().filter(|(_, end, ..)| *end <= proven);
        sites.extend(proven.map(|(start, end, _, kind)| DamageSite {
            file: *file,
            start: *start,
            end: *end,
            is_entry: *kind == FrameKind::Entry,
        }));
    }
    sites
}

/// Returns the start, end, batch start and kind of each intact frame in a segment.
fn intact_frames(file: FileName, bytes: &[u8]) -> Vec<(usize, usize, usize, FrameKind)> {
    let FileName::Segment { sequence, .. } = file else { return Vec::new() };
    let codec = FrameCodec::segment(CLUSTER, sequence);
    let mut frames = Vec::new();
    let mut offset = 0;
    while let Ok(frame) = codec.decode(&bytes[offset..], offset as u64) {
        let end = offset + frame.end;
        frames.push((offset, end, frame.head.batch_start as usize, frame.head.kind));
        offset = end;
    }
    frames
}

/// Returns the aligned blocks of `len` bytes that `sites` cover completely, and whether each holds
/// only entries.
fn covered_blocks(sites: &[DamageSite], len: usize) -> Vec<(FileName, usize, bool)> {
    let mut blocks = Vec::new();
    let mut run: Option<(FileName, usize, usize)> = None;
    let mut runs = Vec::new();
    for site in sites {
        match &mut run {
            Some((file, _, end)) if *file == site.file && *end == site.start => *end = site.end,
            _ => runs.extend(run.replace((site.file, site.start, site.end))),
        }
    }
    runs.extend(run);
    for (file, start, end) in runs {
        let mut block_start = start.next_multiple_of(len);
        while block_start + len <= end {
            let mut overlapping = sites.iter().filter(|site| {
                site.file == file && site.start < block_start + len && site.end > block_start
            });
            blocks.push((file, block_start, overlapping.all(|site| site.is_entry)));
            block_start += len;
        }
    }
    blocks
}

fn choose_site(sites: &[DamageSite], rng: &mut Xoshiro256) -> Option<DamageSite> {
    choose(sites, rng).filter(|site| site.end > site.start).copied()
}

fn choose<'a, T>(items: &'a [T], rng: &mut Xoshiro256) -> Option<&'a T> {
    if items.is_empty() { None } else { items.get(random_index(rng, items.len())) }
}

pub(crate) fn random_index(rng: &mut Xoshiro256, bound: usize) -> usize {
    usize::try_from(rng.below(bound as u64)).expect("index fits in usize")
}

#[cfg(test)]
mod tests {
    use synod_base::{GroupId, LogIndex, Term};
    use synod_wal::{Wal, WalConfig, WalRecord};

    use super::*;

    /// Builds a disk with `batches` durable batches of one entry each.
    fn disk(batches: u64, segment_bytes: u32) -> ModelDisk {
        let mut disk = ModelDisk::new();
        let config = WalConfig { cluster: CLUSTER, group: GroupId::new(1), segment_bytes };
        let mut wal = Wal::new(config);
        for index in 1..=batches {
            let (index, term) = (LogIndex::new(index), Term::new(1));
            wal.append(WalRecord::Entry { index, term, payload: &[7; 300] });
            while let Some(batch) = wal.next_batch() {
                batch.ops.iter().for_each(|op| disk.execute(op));
                wal.on_durable(batch.ticket);
            }
        }
        disk
    }

    #[test]
    fn spares_newest_batch_without_ring() {
        let mut disk = disk(6, 64 << 10);
        let entries = |sites: &[DamageSite]| sites.iter().filter(|site| site.is_entry).count();
        assert_eq!(entries(&damage_sites(&disk, false, false)), 6);
        disk.lose_file(FileName::Ring);
        let sites = damage_sites(&disk, false, false);
        assert_eq!(entries(&sites), 5);
        let [file] = disk
            .files()
            .into_iter()
            .filter(|file| matches!(file, FileName::Segment { .. }))
            .collect::<Vec<_>>()[..]
        else {
            panic!("expected one segment");
        };
        let all = intact_frames(file, &disk.content(file).expect("file exists"));
        let newest =
            all.iter().rfind(|(.., kind)| *kind == FrameKind::Entry).expect("segment has entries");
        assert!(sites.iter().all(|site| site.end <= newest.0));
    }

    #[test]
    fn sealed_segments_may_be_damaged_anywhere() {
        let disk = disk(20, 2 << 10);
        let segments =
            disk.files().into_iter().filter(|file| matches!(file, FileName::Segment { .. }));
        let segments: Vec<FileName> = segments.collect();
        assert!(segments.len() > 2);
        let sites = damage_sites(&disk, false, false);
        for sealed in &segments[..segments.len() - 1] {
            let all = intact_frames(*sealed, &disk.content(*sealed).expect("file exists"));
            let segment_sites = sites.iter().filter(|site| site.file == *sealed);
            assert_eq!(segment_sites.count(), all.len());
        }
    }

    #[test]
    fn covered_blocks_lie_within_frames() {
        let disk = disk(12, 64 << 10);
        let sites = damage_sites(&disk, false, false);
        let sectors = covered_blocks(&sites, SECTOR);
        assert!(sectors.len() > 3 && sectors.iter().any(|(.., is_entry)| *is_entry));
        for (file, start, is_entry) in sectors {
            assert!(start.is_multiple_of(SECTOR));
            let covers = |offset: usize| {
                sites
                    .iter()
                    .find(|site| site.file == file && (site.start..site.end).contains(&offset))
            };
            for offset in [start, start + SECTOR / 2, start + SECTOR - 1] {
                assert!(covers(offset).is_some_and(|site| site.is_entry || !is_entry));
            }
        }
    }

    #[test]
    fn empty_disk_has_no_sites() {
        assert_eq!(damage_sites(&ModelDisk::new(), false, false), []);
        assert_eq!(damage_sites(&ModelDisk::new(), true, true), []);
    }
}
