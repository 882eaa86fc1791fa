//! The golden frames in this repository.

use bytes::Bytes;

/// Returns the API, version and content of every golden frame.
pub fn golden() -> impl Iterator<Item = (&'static str, i16, Bytes)> {
    include_str!("golden/requests.txt").lines().map(|line| {
        let mut words = line.split(' ');
        let mut word = || words.next().expect("three words a line");
        let name = word();
        let version = word();
        let hex = word();
        let byte = |pair: &[u8]| {
            u8::from_str_radix(std::str::from_utf8(pair).expect("ASCII"), 16).expect("hex")
        };
        (
            name,
            version.parse().expect("a number"),
            hex.as_bytes().chunks(2).map(byte).collect(),
        )
    })
}
