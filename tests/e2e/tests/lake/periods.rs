//! Topics with `lake.partition.by`.

use super::harness::Lake;

#[test]
fn a_partitioned_table_equals_the_log_for_all_readers() {
    let lake = Lake::in_folder(&[]);
    lake.node.check_with("lake_periods.py", &["readers"]);
}

#[test]
#[ignore = "writes thousands of files"]
fn timestamps_of_ten_years_need_little_memory() {
    let lake = Lake::in_folder(&[]);
    lake.node.check_with(
        "lake_periods.py",
        &["scattered", &lake.node.pid().to_string()],
    );
}
