//! Disks against a plain list of bytes: whatever is done to layers, the content is that of the list.

use std::fs;
use std::path::Path;

use mvm_disk::{Chain, Choice, Disk, LAYERS_MAX, Layer, LayerError, PowerLoss, WriteKind, choose};
use rand_pcg::Pcg64;
use rand_pcg::rand_core::{Rng, SeedableRng};

/// No whole number of grains.
const SIZE: usize = 40 * 4096 + 1536;

struct Chance(Pcg64);

impl Chance {
    fn below(&mut self, bound: usize) -> usize {
        (self.0.next_u64() % bound as u64) as usize
    }

    /// Mostly whole sectors, as guests write them.
    fn range(&mut self) -> (usize, usize) {
        let unit = [512, 512, 4096, 1][self.below(4)];
        let start = self.below(SIZE / unit) * unit;
        let longest = if self.below(4) == 0 { SIZE } else { 3 * 4096 };
        let length = (1 + self.below(longest / unit)) * unit;
        (start, length.min(SIZE - start))
    }
}

fn content(disk: &Disk) -> Vec<u8> {
    let mut content = vec![0xee; SIZE];
    disk.read(0, &mut content).unwrap();
    content
}

fn store_and_load(chain: &Chain, folder: &Path, base: &Path) -> Chain {
    let stored = tempfile::tempdir_in(folder).unwrap().keep();
    let layers = chain.layers().iter().enumerate().map(|(index, layer)| {
        if layer.is_raw() {
            return Layer::raw(base).unwrap();
        }
        let data = stored.join(index.to_string());
        layer.store(&data).unwrap();
        Layer::load(&data).unwrap()
    });
    Chain::new(SIZE as u64, layers.collect()).unwrap()
}

fn apply(model: &mut [u8], writes: &[(usize, usize, Option<u8>)], first: u64, choice: &Choice) {
    for kept in &choice.survivors {
        let (_, _, byte) = writes[(kept.id - first) as usize];
        model[kept.offset as usize..(kept.offset + kept.length) as usize].fill(byte.unwrap_or(0));
    }
}

fn run(seed: u64) {
    let folder = tempfile::tempdir().unwrap();
    let base = folder.path().join("base");
    let mut chance = Chance(Pcg64::seed_from_u64(seed));
    // Shorter than the disk, and no whole number of sectors.
    let mut model: Vec<u8> = (0..SIZE)
        .map(|index| if index < 70_001 { index as u8 | 1 } else { 0 })
        .collect();
    fs::write(&base, &model[..70_001]).unwrap();
    let chain = Chain::new(SIZE as u64, vec![Layer::raw(&base).unwrap()]).unwrap();
    let mut disk = Disk::new(chain, folder.path()).unwrap();
    let mut durable = model.clone();
    let mut forks = Vec::new();
    let mut writes = Vec::new();
    for step in 0..300 {
        match chance.below(24) {
            0..10 => {
                let (start, length) = chance.range();
                let byte = step as u8;
                disk.write(start as u64, vec![byte; length]).unwrap();
                model[start..start + length].fill(byte);
                writes.push((start, length, Some(byte)));
            }
            10..14 => {
                let (start, length) = chance.range();
                let zero = if chance.below(2) == 0 {
                    Disk::zero
                } else {
                    Disk::trim
                };
                zero(&mut disk, start as u64, length as u64).unwrap();
                model[start..start + length].fill(0);
                writes.push((start, length, None));
            }
            14..17 => {
                let (start, length) = chance.range();
                let mut part = vec![0xee; length];
                disk.read(start as u64, &mut part).unwrap();
                assert!(
                    part == model[start..start + length],
                    "seed {seed}, step {step}"
                );
            }
            17..19 => {
                disk.flush().unwrap();
                durable.copy_from_slice(&model);
                writes.clear();
            }
            19 => {
                forks.push((disk.seal().unwrap(), model.clone()));
                durable.copy_from_slice(&model);
                writes.clear();
            }
            20 => {
                let chain = store_and_load(&disk.seal().unwrap(), folder.path(), &base);
                disk = Disk::new(chain.merge(folder.path()).unwrap(), folder.path()).unwrap();
                durable.copy_from_slice(&model);
                writes.clear();
            }
            kind => {
                let list = disk.writes();
                assert_eq!(list.len(), writes.len());
                let choice = choose(
                    step,
                    [PowerLoss::Draw, PowerLoss::Prefix, PowerLoss::Drop][kind - 21],
                    &list,
                );
                let mut expected = durable.clone();
                apply(
                    &mut expected,
                    &writes,
                    list.first().map_or(0, |write| write.id),
                    &choice,
                );
                let fork = disk.fork_with(&choice).unwrap();
                assert!(
                    content(&fork) == expected,
                    "seed {seed}, step {step}: a fork with {choice:?}"
                );
                assert!(
                    content(&disk) == model,
                    "seed {seed}, step {step}: disturbed by a fork"
                );
                if chance.below(2) == 0 {
                    disk.lose_power(&choice).unwrap();
                    assert!(
                        content(&disk) == expected,
                        "seed {seed}, step {step}: a cut with {choice:?}"
                    );
                    model.copy_from_slice(&expected);
                    durable.copy_from_slice(&expected);
                    writes.clear();
                }
            }
        }
    }
    assert!(content(&disk) == model, "seed {seed}");
    for (chain, expected) in forks {
        let fork = Disk::new(chain, folder.path()).unwrap();
        assert!(
            content(&fork) == expected,
            "seed {seed}: a sealed layer changed"
        );
    }
}

#[test]
fn a_disk_has_the_content_of_a_list_of_bytes() {
    for seed in 0..40 {
        run(seed);
    }
}

#[test]
fn merging_bounds_the_chain() {
    let folder = tempfile::tempdir().unwrap();
    let mut disk = Disk::new(Chain::empty(1 << 20), folder.path()).unwrap();
    for number in 0..30_u8 {
        disk.write(u64::from(number) * 1000, vec![number + 1; 1000])
            .unwrap();
        let chain = disk.seal().unwrap().merge(folder.path()).unwrap();
        assert!(chain.layers().len() <= LAYERS_MAX);
        disk = Disk::new(chain, folder.path()).unwrap();
    }
    let mut content = vec![0; 30_000];
    disk.read(0, &mut content).unwrap();
    assert!(
        content
            .chunks(1000)
            .zip(1..)
            .all(|(part, byte)| part == [byte; 1000])
    );
    // A seal without a change adds nothing.
    let layers = disk.seal().unwrap().layers().len();
    assert_eq!(disk.seal().unwrap().layers().len(), layers);
}

#[test]
fn what_does_not_fit_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let disk = |size| Disk::new(Chain::empty(size), folder.path());
    assert!(matches!(disk(0), Err(LayerError::Size { .. })));
    assert!(matches!(disk(1 << 60), Err(LayerError::Size { .. })));
    let mut small = disk(1 << 20).unwrap();
    assert!(small.write((1 << 20) - 1, vec![1, 2]).is_err());
    assert!(small.read(u64::MAX, &mut [0]).is_err());
    small.write(0, vec![1; 512]).unwrap();
    assert_eq!(small.writes()[0].kind, WriteKind::Data);
    let choice = choose(0, PowerLoss::Keep, &small.writes());
    assert!(matches!(
        disk(1 << 20).unwrap().fork_with(&choice),
        Err(LayerError::Choice { id: 0 })
    ));
    let sealed = small.seal().unwrap().layers().to_vec();
    assert!(matches!(
        Chain::new(1 << 21, sealed),
        Err(LayerError::OtherSize { .. })
    ));
}

/// Returns the offsets within a write at which power losses tear it. `data` has no byte 0 at the
/// end of a sector.
fn tears(offset: u64, data: &[u8]) -> Vec<usize> {
    let folder = tempfile::tempdir().unwrap();
    let mut borders = std::collections::BTreeSet::new();
    for seed in 0..200 {
        let mut disk = Disk::new(Chain::empty(SIZE as u64), folder.path()).unwrap();
        disk.write(offset, data.to_vec()).unwrap();
        let choice = choose(seed, PowerLoss::Draw, &disk.writes());
        let fork = disk.fork_with(&choice).unwrap();
        disk.lose_power(&choice).unwrap();
        let left = content(&disk);
        assert!(left == content(&fork));
        let left = &left[offset as usize..];
        let all = (512..data.len()).step_by(512);
        borders.extend(all.filter(|border| left[border - 1] != left[border + 511]));
    }
    Vec::from_iter(borders)
}

#[test]
fn a_power_loss_tears_data_but_no_block_that_ext4_needs_whole() {
    let data = [7; 4096];
    assert_eq!(tears(0, &data), [512, 1024, 1536, 2048, 2560, 3072, 3584]);
    let (mut first, mut commit) = (data, data);
    first[0x400..0x450].fill(0);
    (first[0x438], first[0x439], first[0x44c]) = (0x53, 0xef, 1);
    commit[..8].copy_from_slice(&[0xc0, 0x3b, 0x39, 0x98, 0, 0, 0, 2]);
    // The second is a partition. Small file systems have blocks of 1 KiB.
    for start in [0, 63 * 512] {
        assert_eq!(tears(start, &first), [512, 1024, 2048, 2560, 3072, 3584]);
        assert!(tears(start + 1024, &first[1024..2048]).is_empty());
        assert!(tears(start + 8192, &commit).is_empty());
    }
}
