//! The two wire types of Protocol Buffers that etcd's messages use: integers and byte strings.

use crate::clients::ClientError;

const VARINT: u64 = 0;
const LENGTH_PREFIXED: u64 = 2;

/// Encodes a field with an integer or a boolean. A message is the concatenation of its fields.
pub(super) fn integer(field: u64, value: u64) -> Vec<u8> {
    [varint((field << 3) | VARINT), varint(value)].concat()
}

/// Encodes a field with a string or a message.
pub(super) fn bytes(field: u64, value: impl AsRef<[u8]>) -> Vec<u8> {
    let (tag, value) = ((field << 3) | LENGTH_PREFIXED, value.as_ref());
    [varint(tag), varint(value.len() as u64), value.to_vec()].concat()
}

fn varint(mut value: u64) -> Vec<u8> {
    let mut encoded = Vec::new();
    while value >= 0x80 {
        encoded.push(value as u8 | 0x80);
        value >>= 7;
    }
    encoded.push(value as u8);
    encoded
}

/// A decoded message. A field that it lacks is zero or empty.
#[derive(Default)]
pub(super) struct Message {
    integers: Vec<(u64, u64)>,
    strings: Vec<(u64, Vec<u8>)>,
}

impl Message {
    pub(super) fn parse(mut input: &[u8]) -> Result<Message, ClientError> {
        let mut message = Message::default();
        while !input.is_empty() {
            let rest = message.read_field(input);
            input = rest.ok_or_else(|| ClientError::unknown("the response is malformed"))?;
        }
        Ok(message)
    }

    pub(super) fn integer(&self, field: u64) -> u64 {
        let found = self.integers.iter().find(|(number, _)| *number == field);
        found.map_or(0, |(_, value)| *value)
    }

    pub(super) fn repeated(&self, field: u64) -> Vec<&[u8]> {
        let found = self.strings.iter().filter(|(number, _)| *number == field);
        found.map(|(_, value)| value.as_slice()).collect()
    }

    pub(super) fn text(&self, field: u64) -> String {
        String::from_utf8_lossy(self.repeated(field).pop().unwrap_or_default()).into_owned()
    }

    pub(super) fn message(&self, field: u64) -> Result<Message, ClientError> {
        Message::parse(self.repeated(field).pop().unwrap_or_default())
    }

    pub(super) fn messages(&self, field: u64) -> Result<Vec<Message>, ClientError> {
        let encoded = self.repeated(field).into_iter();
        encoded.map(Message::parse).collect()
    }

    /// Returns the input that follows the field.
    fn read_field<'a>(&mut self, input: &'a [u8]) -> Option<&'a [u8]> {
        let (tag, rest) = read_varint(input)?;
        let (value, rest) = read_varint(rest)?;
        match tag & 7 {
            VARINT => {
                self.integers.push((tag >> 3, value));
                Some(rest)
            }
            LENGTH_PREFIXED => {
                let (string, rest) = rest.split_at_checked(usize::try_from(value).ok()?)?;
                self.strings.push((tag >> 3, string.to_vec()));
                Some(rest)
            }
            _ => None,
        }
    }
}

fn read_varint(input: &[u8]) -> Option<(u64, &[u8])> {
    let last = input.iter().take(10).position(|byte| *byte < 0x80)?;
    let (digits, rest) = input.split_at(last + 1);
    let digits = digits.iter().rev().map(|byte| u64::from(byte & 0x7f));
    Some((digits.fold(0, |value, digit| (value << 7) | digit), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_decoded_only_if_it_is_whole() {
        assert_eq!(integer(3, 300), [0x18, 0xac, 0x02]);
        let encoded = bytes(17, integer(2, u64::MAX));
        let message = Message::parse(&encoded).unwrap();
        assert_eq!(message.message(17).unwrap().integer(2), u64::MAX);
        for length in 1..encoded.len() {
            assert!(Message::parse(&encoded[..length]).is_err());
        }
    }
}
