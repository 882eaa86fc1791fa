//! Small inputs that claim, or decompress to, a lot of memory. `expansion.py` has the cases.

use millstream_e2e::Node;
use millstream_testing::own_address;

#[test]
fn every_http_entry_decodes_up_to_its_limit() {
    Node::start(&[]).check_with("expansion.py", &["encodings", &own_address().to_string()]);
}

#[test]
fn a_component_that_doubles_at_each_level_is_refused() {
    Node::start(&[]).check_with("expansion.py", &["component"]);
}

#[test]
fn hostile_parquet_becomes_dead_letters_and_valid_parquet_rows() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_str().unwrap();
    Node::start(&[]).check_with("expansion.py", &["parquet", path]);
}
