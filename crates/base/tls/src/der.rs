//! Finds fields in certificates of every X.509 version (RFC 5280, section 4.1). rustls reads only
//! version 3.

/// Tag of the field `version`, which version 1 leaves out.
const VERSION_TAG: u8 = 0xa0;
/// Serial number, signature algorithm, issuer, validity and subject.
const FIELDS_BEFORE_KEY: usize = 5;

/// Returns the content of the first DER value, and the bytes after it.
#[must_use]
pub fn value(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let ([_, first], rest) = bytes.split_first_chunk()?;
    if *first < 0x80 {
        return rest.split_at_checked(usize::from(*first));
    }
    let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
    rest.split_at_checked(
        digits
            .iter()
            .fold(0, |sum, digit| sum << 8 | usize::from(*digit)),
    )
}

/// Returns the field `subjectPublicKeyInfo`, with its tag and length.
pub(crate) fn public_key_info(certificate: &[u8]) -> Option<&[u8]> {
    let (mut fields, _) = value(value(certificate)?.0)?;
    let has_version = fields.first() == Some(&VERSION_TAG);
    for _ in 0..FIELDS_BEFORE_KEY + usize::from(has_version) {
        fields = value(fields)?.1;
    }
    fields.strip_suffix(value(fields)?.1)
}

/// Returns the algorithm and the bytes of the public key.
pub(crate) fn public_key(certificate: &[u8]) -> Option<(&[u8], &[u8])> {
    let (algorithm, rest) = value(value(public_key_info(certificate)?)?.0)?;
    // A bit string starts with the number of its unused bits.
    Some((algorithm, value(rest)?.0.strip_prefix(&[0])?))
}
