//! The test of the benchmarks' bodies, which generates megabytes for each seed.

use benches::bodies::{SIZES, bounds, samples};
use proto::scan::read;

#[test]
fn a_seed_makes_the_same_well_formed_bodies_of_their_size() {
    for seed in 0..20 {
        for (a, b) in samples(seed).iter().zip(samples(seed)) {
            let what = format!("seed {seed}: {} {}", a.shape, a.size);
            assert_eq!(a.bytes, b.bytes, "{what}");
            let result = read(&a.bytes, &bounds(), a.from);
            assert!(result.is_ok(), "{what}: {result:?}");
            let size = SIZES.iter().find(|size| size.0 == a.size);
            let wanted = size.expect("invariant: samples have these sizes").1;
            let short = if wanted < 1_000 {
                wanted / 7
            } else {
                wanted / 20
            };
            let found = a.bytes.len();
            assert!(
                (wanted - short..=wanted).contains(&found),
                "{what}: {found}"
            );
        }
    }
}
