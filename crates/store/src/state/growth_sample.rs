//! A sample of the newest items, from which the fastest growing tenants are estimated.
//! A new reading counts as an item.
//!
//! Invariant: every new item of a window is in its sample with the same probability. Memory depends
//! neither on the number of items nor on that of tenants.
//!
//! This is algorithm L of K.-H. Li, "Reservoir-sampling algorithms of time complexity
//! O(n(1 + log(N/n)))", ACM Transactions on Mathematical Software 20 (4), 1994. It computes how
//! many items to skip until the next one enters the sample, so almost every item costs one
//! subtraction at most. A sketch such as Space-Saving would cost a table lookup for each tenant of
//! each commit.

use std::collections::BTreeMap;
use std::collections::HashMap;
use std::time::{Duration, Instant};

use headcount_model::{ErasedTenants, GroupKind, GroupName, Growth, TenantGrowth};

/// Number of items in a full sample. Of a tenant with 1 % of all new items it has about 40.
const SAMPLE_ITEMS: usize = 4_096;

/// Duration of a window. What is reported covers the last complete window and the present one.
const WINDOW: Duration = Duration::from_secs(150);

/// Samples of the new items of the last minutes.
#[derive(Debug, Clone)]
pub(crate) struct GrowthSample {
    present: Window,
    last: Option<Window>,
    random: Random,
}

/// The new items of one window.
#[derive(Debug, Clone)]
struct Window {
    begun: Instant,
    /// Number of new items.
    items: u64,
    /// The tenants of the sampled items.
    sample: Vec<GroupName>,
    /// Number of items to skip before the next one enters the full sample.
    skip: u64,
    /// `W` in the paper: the distribution of the greatest random key in the sample.
    weight: f64,
}

impl GrowthSample {
    /// An empty sample at `now`.
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            present: Window::new(now),
            last: None,
            random: Random(0),
        }
    }

    /// Adds the counts that a commit at `now` has added.
    pub(crate) fn add<'t>(
        &mut self,
        added: impl Iterator<Item = (&'t GroupName, u64)>,
        now: Instant,
    ) {
        let age = now.saturating_duration_since(self.present.begun);
        if age >= WINDOW {
            let old = std::mem::replace(&mut self.present, Window::new(now));
            self.last = (age < 2 * WINDOW).then_some(old);
        }
        // Voids precede the id keys that are inserted with them. Voiding a known id inserts no id
        // key, and so cancels out another new item of its tenant in the same commit.
        let mut voids = BTreeMap::<&str, u64>::new();
        for (name, mut count) in added {
            match name.kind() {
                GroupKind::Voids => *voids.entry(name.tenant().as_str()).or_default() += count,
                GroupKind::Ids => {
                    if let Some(voids) = voids.get_mut(name.as_str()) {
                        (count, *voids) =
                            (count.saturating_sub(*voids), voids.saturating_sub(count));
                    }
                    self.present.add(name, count, &mut self.random);
                }
                GroupKind::ReadingIds => {
                    let group = GroupName::from(name.tenant());
                    self.present.add(&group, count, &mut self.random);
                }
                GroupKind::Horizon | GroupKind::Mark | GroupKind::Sightings => {}
            }
        }
    }

    /// Stops attributing sampled items to reopened tenants. The items keep their sample slots.
    pub(crate) fn forget(&mut self, reopened: &ErasedTenants) {
        let windows = self.last.iter_mut().chain([&mut self.present]);
        for name in windows
            .flat_map(|window| &mut window.sample)
            .filter(|group| reopened.hides(group))
        {
            *name = GroupName::of_mark(name.tenant());
        }
    }

    /// Estimates which `limit` tenants grew fastest until `now`.
    pub(crate) fn fastest(&self, limit: usize, now: Instant) -> Growth {
        let is_recent = |window: &&Window| now.saturating_duration_since(window.begun) < 2 * WINDOW;
        let windows = [self.last.as_ref(), Some(&self.present)];
        let windows: Vec<&Window> = windows.into_iter().flatten().filter(is_recent).collect();
        let mut estimates: HashMap<&GroupName, f64> = HashMap::new();
        for window in &windows {
            let weight = window.items as f64 / window.sample.len().max(1) as f64;
            for group in window.sample.iter().filter(|group| group.is_ids()) {
                *estimates.entry(group).or_default() += weight;
            }
        }
        let mut fastest: Vec<(&GroupName, f64)> = estimates.into_iter().collect();
        fastest.sort_unstable_by(|(a, of_a), (b, of_b)| of_b.total_cmp(of_a).then(a.cmp(b)));
        let named = fastest.into_iter().take(limit);
        let named = named.map(|(group, new)| TenantGrowth {
            tenant: group.tenant().into(),
            new: new.round() as u64,
        });
        let begun = windows.first().map_or(now, |window| window.begun);
        Growth {
            seconds: now.saturating_duration_since(begun).as_secs(),
            new: windows.iter().map(|window| window.items).sum(),
            approximate: windows
                .iter()
                .any(|window| window.items > window.sample.len() as u64),
            tenants: named.collect(),
        }
    }
}

impl Window {
    fn new(begun: Instant) -> Self {
        Self {
            begun,
            items: 0,
            sample: Vec::new(),
            skip: 0,
            weight: 1.0,
        }
    }

    fn add(&mut self, group: &GroupName, count: u64, random: &mut Random) {
        self.items += count;
        let mut left = count;
        if self.sample.len() < SAMPLE_ITEMS {
            let free = (SAMPLE_ITEMS - self.sample.len()) as u64;
            let taken = left.min(free);
            self.sample
                .extend(std::iter::repeat_n(group.clone(), taken as usize));
            left -= taken;
            if taken == free {
                self.draw(random);
            }
        }
        while left > self.skip {
            left -= self.skip + 1;
            let place = random.below(SAMPLE_ITEMS);
            if let Some(replaced) = self.sample.get_mut(place) {
                *replaced = group.clone();
            }
            self.draw(random);
        }
        self.skip -= left;
    }

    /// Draws the number of items to skip.
    fn draw(&mut self, random: &mut Random) {
        self.weight *= (random.unit().ln() / SAMPLE_ITEMS as f64).exp();
        self.skip = (random.unit().ln() / (-self.weight).ln_1p()) as u64;
    }
}

/// SplitMix64 (Steele, Lea, Flood: "Fast splittable pseudorandom number generators", 2014). An
/// estimate needs no better numbers, and no seed: a client that could predict them would only
/// change who is named here.
#[derive(Debug, Clone)]
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number between 0 and 1, but neither of them.
    fn unit(&mut self) -> f64 {
        ((self.next() >> 11) as f64 + 0.5) / (1_u64 << 53) as f64
    }

    fn below(&mut self, limit: usize) -> usize {
        (self.next() % limit as u64) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(number: usize) -> GroupName {
        GroupName::new(&format!("t{number}")).expect("a name")
    }

    #[test]
    fn few_items_are_reported_exactly() {
        let begun = Instant::now();
        let mut sample = GrowthSample::new(begun);
        sample.add([(&name(0), 3)].into_iter(), begun);
        sample.add([(&name(1), 4_000)].into_iter(), begun);
        sample.add([(&name(0), 2)].into_iter(), begun);
        let growth = sample.fastest(20, begun + Duration::from_secs(9));
        let told = growth.tenants.iter().map(|of| (of.tenant.as_str(), of.new));
        assert_eq!(told.collect::<Vec<_>>(), [("t1", 4_000), ("t0", 5)]);
        assert_eq!((growth.seconds, growth.new), (9, 4_005));
        assert!(!growth.approximate);
    }

    /// Each of 20 tenants has its share of ten million items, whichever way they arrive.
    #[test]
    fn estimates_follow_the_shares() {
        const ITEMS: u64 = 10_000_000;
        for at_once in [1, 7, 100_000] {
            let begun = Instant::now();
            let mut sample = GrowthSample::new(begun);
            let mut random = Random(at_once);
            let names: Vec<GroupName> = (0..20).map(name).collect();
            let mut expected = [0_u64; 20];
            let mut total = 0;
            while total < ITEMS {
                // The tenant n gets a part that grows with n.
                let tenant = random.below(20).max(random.below(20));
                sample.add([(&names[tenant], at_once)].into_iter(), begun);
                expected[tenant] += at_once;
                total += at_once;
            }
            let growth = sample.fastest(20, begun);
            assert!(growth.approximate && growth.new == total);
            for (number, of_tenant) in expected.into_iter().enumerate() {
                let name = format!("t{number}");
                let mut told = growth.tenants.iter();
                let told = told.find(|growth| growth.tenant.as_str() == name);
                let estimate = told.map_or(0, |growth| growth.new) as f64 / total as f64;
                let share = of_tenant as f64 / total as f64;
                // Five standard deviations of a binomial distribution.
                let spread = 5.0 * (share * (1.0 - share) / SAMPLE_ITEMS as f64).sqrt();
                let error = (estimate - share).abs();
                assert!(error <= spread, "{name}: {estimate} instead of {share}");
            }
        }
    }

    #[test]
    fn old_items_are_forgotten() {
        let begun = Instant::now();
        let mut sample = GrowthSample::new(begun);
        sample.add([(&name(0), 5)].into_iter(), begun);
        sample.add([(&name(1), 3)].into_iter(), begun + WINDOW);
        let both = sample.fastest(20, begun + WINDOW + WINDOW / 2);
        assert_eq!((both.new, both.tenants.len()), (8, 2));
        let last = sample.fastest(20, begun + 2 * WINDOW);
        assert_eq!((last.new, last.tenants.len()), (3, 1));
        sample.add([(&name(2), 1)].into_iter(), begun + 9 * WINDOW);
        let fresh = sample.fastest(20, begun + 9 * WINDOW);
        assert_eq!((fresh.new, fresh.seconds), (1, 0));
        let nothing = sample.fastest(20, begun + 20 * WINDOW);
        assert_eq!(nothing, Growth::default());
    }
}
