//! Reads single fields of the protobuf messages that kube-apiserver stores. No I/O.

/// Returns the first field with this number. All fields before it must be length-delimited.
pub(crate) fn protobuf_field(message: &[u8], number: u8) -> Option<&[u8]> {
    split_protobuf_field(message, number).map(|(value, _)| value)
}

/// Like [`protobuf_field`], and also returns the fields that follow.
pub(crate) fn split_protobuf_field(mut message: &[u8], number: u8) -> Option<(&[u8], &[u8])> {
    const LENGTH_DELIMITED: u8 = 2;
    loop {
        let (tag, rest) = message.split_first().filter(|(tag, _)| *tag & 0x87 == LENGTH_DELIMITED)?;
        // A length has 7 bits per byte, lowest first. Four bytes exceed the size of any object.
        let (length, rest) = rest.split_at(rest.iter().take(4).position(|byte| *byte < 0x80)? + 1);
        let length = length.iter().rev().fold(0, |sum, byte| (sum << 7) | usize::from(byte & 0x7f));
        let (value, rest) = rest.split_at_checked(length)?;
        if tag >> 3 == number {
            return Some((value, rest));
        }
        message = rest;
    }
}
