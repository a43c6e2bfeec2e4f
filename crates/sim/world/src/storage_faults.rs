//! Where stored bytes may be damaged: the storage fault atlas.
//!
//! A cluster can repair what a minority lost, and only if the loser can know that it lost
//! something. So damage of any kind stays within a minority of the voters
//! ([`can_lose`](crate::world::World::can_lose)). Beyond that only entries are damaged, and only
//! while the leader's disk has a good copy of each. In either case the log itself must prove that
//! the bytes were durable: each frame names the place where its batch began, and everything before
//! was synced then; and the ring names the end of what was acknowledged. What neither proves is left
//! alone; nobody can tell its rot from a write that never finished.

use synod_base::{ClusterId, LogIndex, Xoshiro256};
use synod_record::CrashRetention;
use synod_wal::{FileName, FrameCodec, FrameKind, ModelDisk, acknowledged_end};

use crate::keyed_rng::RngDomain;
use crate::node::SimNode;
use crate::world::World;

/// Bytes that a disk writes whole or not at all.
const SECTOR: usize = 512;

/// Bytes that can be read together or not at all.
const PAGE: usize = 4096;

/// The cluster that runs belong to.
pub(crate) const CLUSTER: ClusterId = ClusterId::new(0x5eed);

/// A place that may be damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct DamageSite {
    file: FileName,
    start: usize,
    end: usize,
    /// Only an entry: everything else that proves the log is whole.
    is_entry: bool,
}

impl<G: SimNode> World<'_, G> {
    /// The member loses power, and a few acknowledged bytes rot; now and then the whole file that
    /// says whose disk it is.
    pub(crate) fn corrupt_bytes(&mut self, number: u32, site_seed: u64, down_us: u64) -> bool {
        self.damage(number, site_seed, down_us, |disk, sites, rng| {
            let allows_any_site = sites.iter().any(|site| !site.is_entry);
            if rng.chance(60_000) && allows_any_site && disk.files().contains(&FileName::Format) {
                disk.lose_file(FileName::Format);
                return Some(false);
            }
            let site = choose_site(sites, rng)?;
            let len = (site.end - site.start).min(1 + random_index(rng, 64));
            let start = site.start + random_index(rng, site.end - site.start - len + 1);
            let mask = u8::try_from(1 + rng.below(255)).expect("it is a byte");
            disk.flip_bits(site.file, start as u64, len, mask);
            Some(site.is_entry)
        })
    }

    /// The member loses power, and a page of acknowledged bytes can't be read any more.
    pub(crate) fn make_page_unreadable(
        &mut self,
        number: u32,
        site_seed: u64,
        down_us: u64,
    ) -> bool {
        self.damage(number, site_seed, down_us, |disk, sites, rng| {
            let (file, start, is_entry) = *choose(&covered_blocks(sites, PAGE), rng)?;
            disk.make_unreadable(file, start as u64);
            Some(is_entry)
        })
    }

    /// The member loses power, and a file of its log is gone: one that the ring proves to have been there.
    pub(crate) fn lose_segment(&mut self, number: u32, site_seed: u64, down_us: u64) -> bool {
        self.damage(number, site_seed, down_us, |disk, sites, rng| {
            let (proven, _) = acknowledged_end(CLUSTER, &disk.content(FileName::Ring)?)?;
            let is_proven = |file: &FileName| {
                matches!(*file, FileName::Segment { sequence, .. } if sequence <= proven)
            };
            // A file holds more than entries, so it may go only where those other frames may be damaged.
            let others = sites.iter().filter(|site| !site.is_entry);
            let files: Vec<FileName> = others.map(|site| site.file).filter(is_proven).collect();
            let file = if rng.chance(500_000) { files.last() } else { choose(&files, rng) };
            disk.lose_file(*file?);
            Some(false)
        })
    }

    /// A few bytes of the newest snapshot rot, and the member knows nothing of it.
    pub(crate) fn corrupt_snapshot(&mut self, number: u32, site_seed: u64) -> bool {
        let mut rng = self.ctx.rngs.rng(RngDomain::StorageFault, u64::from(number), site_seed);
        let member = self.member(number);
        let disk = &mut member.drive.model;
        let newest = disk.files().into_iter().rfind(|file| matches!(file, FileName::Snapshot(_)));
        let Some(file) = newest.filter(|_| member.node.is_some()) else { return false };
        let len = disk.len(file).unwrap_or(0);
        if len == 0 {
            return false;
        }
        let mask = u8::try_from(1 + rng.below(255)).expect("it is a byte");
        disk.flip_bits(file, random_index(&mut rng, len) as u64, 1, mask);
        member.corrupt_snapshot = Some(file);
        self.ctx.stats.damages += 1;
        true
    }

    /// The member loses power, and a sector holds what another one should, or what it held before.
    pub(crate) fn swap_sector(
        &mut self,
        number: u32,
        site_seed: u64,
        is_lost: bool,
        down_us: u64,
    ) -> bool {
        self.damage(number, site_seed, down_us, |disk, sites, rng| {
            if !is_lost && rng.chance(500_000) {
                return misdirect(disk, sites, rng);
            }
            let sectors = covered_blocks(sites, SECTOR);
            let (file, start, is_entry) = *choose(&sectors, rng)?;
            let frames: Vec<usize> =
                sites.iter().filter(|site| site.file == file).map(|site| site.start).collect();
            let other = choose(&sectors, rng).filter(|(_, offset, _)| *offset != start);
            let content = disk.content(file)?;
            let replacement = if is_lost {
                // A write covers whole frames: what came before the first of them in this sector
                // was written earlier.
                let inside =
                    frames.iter().filter(|offset| (start..start + SECTOR).contains(*offset));
                let kept = inside.copied().next().unwrap_or(start);
                let mut old = content[start..start + SECTOR].to_vec();
                old[kept - start..].fill(0);
                old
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

    fn damage(
        &mut self,
        number: u32,
        site_seed: u64,
        down_us: u64,
        f: impl FnOnce(&mut ModelDisk, &[DamageSite], &mut Xoshiro256) -> Option<bool>,
    ) -> bool {
        if !self.member(number).is_up() {
            return false;
        }
        let mut rng = self.ctx.rngs.rng(RngDomain::StorageFault, u64::from(number), site_seed);
        // Only others can bring records back.
        let prefers_records = site_seed.is_multiple_of(3) && self.can_lose(number);
        let allows_any_site = self.members.len() == 1 || self.can_lose(number);
        self.crash_for(number, CrashRetention::All, down_us, true);
        let newest = self.members.iter().map(|member| member.status().last).max();
        let member = self.member(number);
        member.drive.sync_all();
        let mut sites = damage_sites(&member.drive.model, rng.chance(250_000), prefers_records);
        sites.retain(|site| allows_any_site || site.is_entry);
        let Some(is_entry) = f(&mut member.drive.model, &sites, &mut rng) else { return false };
        member.damaged = Some(newest.unwrap_or(LogIndex::ZERO));
        member.may_refuse |= !is_entry;
        self.ctx.stats.damages += 1;
        true
    }
}

/// A write that landed where another one should: a frame lies in the place of another that is as
/// long. Only what says where it belongs tells them apart.
fn misdirect(disk: &mut ModelDisk, sites: &[DamageSite], rng: &mut Xoshiro256) -> Option<bool> {
    let frames: Vec<DamageSite> = sites
        .iter()
        .filter(|site| matches!(site.file, FileName::Segment { .. }))
        .copied()
        .collect();
    // Half of the time among those that say term and vote, of which there are few.
    let others = frames.iter().filter(|site| !site.is_entry).copied().collect::<Vec<_>>();
    let targets = if rng.chance(500_000) { &others } else { &frames };
    let target = *choose(targets, rng)?;
    let len = |site: &DamageSite| site.end - site.start;
    let has_same_len = |site: &&DamageSite| **site != target && len(site) == len(&target);
    let sources: Vec<DamageSite> = frames.iter().filter(has_same_len).copied().collect();
    let source = *choose(&sources, rng)?;
    let bytes = disk.content(source.file)?[source.start..source.end].to_vec();
    disk.damage(target.file, |content| content[target.start..target.end].copy_from_slice(&bytes));
    Some(target.is_entry)
}

/// The files of records that a snapshot names: they were synced before it.
fn record_sites(disk: &ModelDisk, snapshot: Option<&FileName>) -> Vec<DamageSite> {
    let Some(snapshot) = snapshot else { return Vec::new() };
    let read = |offset, len| disk.read(*snapshot, offset, len).ok_or("it can't be read");
    let files = synod_replica::snapshot_records(read).unwrap_or_default();
    let site = |(file, len)| {
        let end = usize::try_from(len).expect("a run's files are short");
        DamageSite { file, start: 0, end, is_entry: false }
    };
    files.into_iter().map(site).collect()
}

/// What may be damaged: provably durable frames of the log, or the newest snapshot.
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
        // One with a sector that can't be read is left alone.
        let found = frames(*file, &disk.content(*file).unwrap_or_default());
        let by_ring = match (acknowledged, file) {
            (Some((segment, end)), FileName::Segment { sequence, .. }) if segment == *sequence => {
                end as usize
            }
            _ => 0,
        };
        let proven = match found.last() {
            Some((_, _, batch, _)) if is_newest => by_ring.max(*batch),
            _ => usize::MAX,
        };
        let proven = found.iter().filter(|(_, end, ..)| *end <= proven);
        sites.extend(proven.map(|(start, end, _, kind)| DamageSite {
            file: *file,
            start: *start,
            end: *end,
            is_entry: *kind == FrameKind::Entry,
        }));
    }
    sites
}

/// A segment's intact frames: start, end, start of the batch, kind.
fn frames(file: FileName, bytes: &[u8]) -> Vec<(usize, usize, usize, FrameKind)> {
    let FileName::Segment { sequence, .. } = file else { return Vec::new() };
    let stream = FrameCodec::segment(CLUSTER, sequence);
    let mut frames = Vec::new();
    let mut offset = 0;
    while let Ok(frame) = stream.decode(&bytes[offset..], offset as u64) {
        let end = offset + frame.end;
        frames.push((offset, end, frame.head.batch as usize, frame.head.kind));
        offset = end;
    }
    frames
}

/// Sectors or pages, `len` bytes each, that lie in frames from end to end, and whether in entries only.
fn covered_blocks(sites: &[DamageSite], len: usize) -> Vec<(FileName, usize, bool)> {
    let mut sectors = Vec::new();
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
        let mut sector = start.next_multiple_of(len);
        while sector + len <= end {
            let mut inside = sites
                .iter()
                .filter(|site| site.file == file && site.start < sector + len && site.end > sector);
            sectors.push((file, sector, inside.all(|site| site.is_entry)));
            sector += len;
        }
    }
    sectors
}

fn choose_site(sites: &[DamageSite], rng: &mut Xoshiro256) -> Option<DamageSite> {
    choose(sites, rng).filter(|site| site.end > site.start).copied()
}

fn choose<'a, T>(items: &'a [T], rng: &mut Xoshiro256) -> Option<&'a T> {
    if items.is_empty() { None } else { items.get(random_index(rng, items.len())) }
}

pub(crate) fn random_index(rng: &mut Xoshiro256, bound: usize) -> usize {
    usize::try_from(rng.below(bound as u64)).expect("it is below a usize")
}

#[cfg(test)]
mod tests {
    use synod_base::{GroupId, LogIndex, Term};
    use synod_wal::{Wal, WalConfig, WalRecord};

    use super::*;

    /// A log of so many batches with one entry each, all durable.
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
            panic!("one segment");
        };
        let all = frames(file, &disk.content(file).expect("it is there"));
        let newest = all.iter().rfind(|(.., kind)| *kind == FrameKind::Entry).expect("six");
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
            let all = frames(*sealed, &disk.content(*sealed).expect("it is there"));
            let here = sites.iter().filter(|site| site.file == *sealed);
            assert_eq!(here.count(), all.len());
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
