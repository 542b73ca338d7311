//! What `echo` makes of a secret. In dash and zsh it expands backslash escapes, such as the `\n` of
//! a key in a JSON file. Without quotes, every shell also joins the words by single spaces.

/// The way in which an `echo` reads the text after a backslash: the byte, and the text's length.
type Escape = fn(&[u8]) -> Option<(u8, usize)>;

/// Returns the value as it is and with its words joined, each also with its escapes expanded.
pub(super) fn forms(value: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let expanded = |text: Vec<u8>| [expand(&text, posix), expand(&text, dash), text];
    [value.to_vec(), join_words(value)]
        .into_iter()
        .flat_map(expanded)
}

/// Line ends stay, since each line is searched for by itself.
fn join_words(value: &[u8]) -> Vec<u8> {
    let words = value.split(|byte| matches!(byte, b' ' | b'\t'));
    Vec::from_iter(words.filter(|word| !word.is_empty())).join(&b' ')
}

fn expand(mut rest: &[u8], escape: Escape) -> Vec<u8> {
    let mut expanded = Vec::new();
    // `\c` ends the output.
    while let [first, after @ ..] = rest
        && !rest.starts_with(br"\c")
    {
        let escaped = (*first == b'\\').then(|| escape(after)).flatten();
        let (byte, length) = escaped.unwrap_or((*first, 0));
        expanded.push(byte);
        rest = &after[length..];
    }
    expanded
}

/// The escapes of POSIX, and `\e`.
fn posix(text: &[u8]) -> Option<(u8, usize)> {
    if let [b'0', digits @ ..] = text {
        let (byte, length) = octal(digits);
        return Some((byte, 1 + length));
    }
    let index = br"abefnrtv\"
        .iter()
        .position(|it| Some(it) == text.first())?;
    Some((b"\x07\x08\x1b\x0c\n\r\t\x0b\\"[index], 1))
}

/// dash also takes an octal number without its leading zero.
fn dash(text: &[u8]) -> Option<(u8, usize)> {
    posix(text).or_else(|| Some(octal(text)).filter(|(_, length)| *length > 0))
}

/// Reads up to three digits.
fn octal(text: &[u8]) -> (u8, usize) {
    let digits = text
        .iter()
        .take(3)
        .take_while(|it| matches!(it, b'0'..=b'7'));
    digits.fold((0, 0), |(byte, length), digit| {
        ((byte << 3) | (digit - b'0'), length + 1)
    })
}
