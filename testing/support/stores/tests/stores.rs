//! The behaviour of the test store that other crates' tests rely on.

use std::sync::Arc;

use millpond_rules::ChangeSet;
use millpond_rules::id::{CommitSequence, Sequence};
use millpond_rules::queue::ChunkRow;
use millpond_store::StoreFactory as _;
use millpond_test_stores::{Stored, new_store};

const ENVIRONMENT: &str = "orgs/o/projects/p/envs/e";

fn chunk(number: u32) -> ChunkRow {
    ChunkRow { sequence: Sequence(7), number, data: Arc::from(*b"data") }
}

#[test]
fn only_committed_rows_are_read_back() {
    let store = new_store();
    let (mut owner, opened) = store.open(ENVIRONMENT).expect("it opens");
    assert_eq!(store.stored(ENVIRONMENT), Stored::default());
    let commit = CommitSequence(opened.commit.0 + 1);
    let chunks = vec![chunk(0), chunk(1)];
    owner.commit(&ChangeSet { commit, chunks, ..ChangeSet::default() }).expect("it is written");
    let expected = vec![(Sequence(7), 0), (Sequence(7), 1)];
    assert_eq!(store.stored(ENVIRONMENT).chunks, expected);
    let refused = ChangeSet { commit, chunks: vec![chunk(2)], ..ChangeSet::default() };
    owner.commit(&refused).expect_err("that number is taken");
    assert_eq!(store.stored(ENVIRONMENT).chunks, expected);
    owner.close().expect("it closes");
    assert_eq!(store.stored(ENVIRONMENT).chunks, expected);
}

#[test]
fn stores_are_isolated_and_clones_share_rows() {
    let (one, other) = (new_store(), new_store());
    assert!(one.create_environment(ENVIRONMENT).expect("it is made"));
    assert!(one.clone().has_environment(ENVIRONMENT).expect("an answer"));
    assert!(!other.has_environment(ENVIRONMENT).expect("an answer"));
}
