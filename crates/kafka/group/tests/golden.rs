//! Records that Kafka's own classes wrote: see golden/README.md.

/// Key and value of a record.
pub type Stored = (Vec<u8>, Option<Vec<u8>>);

/// Records in a file of golden/.
pub fn records(mut file: &[u8]) -> Vec<Stored> {
    let mut field = || -> Option<Option<Vec<u8>>> {
        let (length, after) = file.split_first_chunk::<4>()?;
        file = after;
        let Ok(length) = usize::try_from(i32::from_be_bytes(*length)) else {
            return Some(None);
        };
        let (bytes, after) = file.split_at(length);
        file = after;
        Some(Some(bytes.to_vec()))
    };
    let mut records = Vec::new();
    while let Some(key) = field() {
        records.push((key.unwrap(), field().unwrap()));
    }
    records
}
