//! Reads numbers and byte strings from a fuzzer input.

/// Rest of an input. Reads after its end return zeros.
pub struct Input<'a>(pub &'a [u8]);

impl<'a> Input<'a> {
    pub fn byte(&mut self) -> usize {
        let (first, rest) = self.0.split_first().unwrap_or((&0, &[]));
        self.0 = rest;
        usize::from(*first)
    }

    /// Returns a length-prefixed byte string, cut at the end of the input.
    pub fn piece(&mut self) -> &'a [u8] {
        let len = self.byte().min(self.0.len());
        let (piece, rest) = self.0.split_at(len);
        self.0 = rest;
        piece
    }
}

/// Encodes a byte string for [`Input::piece`], truncated to the maximum length.
pub fn piece(bytes: &[u8]) -> Vec<u8> {
    let len = bytes.len().min(usize::from(u8::MAX));
    [&[len.to_le_bytes()[0]], &bytes[..len]].concat()
}
