//! `mvm-ci check`: judges a recorded history.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Cursor, Read, Write as _},
    process::ExitCode,
    time::Instant,
};

use flate2::read::MultiGzDecoder;
use mvm_check::{
    checkers::{self, Doubt, Limits, Options, Validity, Verdict},
    operations::{CutOff, History, HistoryLimits, Outcome, ReadError, read},
};
use serde_json::json;

use super::{connect::InputError, output};
use crate::{
    cli::CheckArgs,
    exit_codes::{FAILED, UNKNOWN},
};

pub(super) fn check(arguments: &CheckArgs) -> anyhow::Result<ExitCode> {
    let (history, cut_off) = load(arguments)?;
    let options = Options {
        has_ended: cut_off.is_none(),
        ..options(arguments)
    };
    let begun = Instant::now();
    let time_left = || arguments.limit.saturating_sub(begun.elapsed());
    let mut verdict = checkers::check(&history, options, &Limits::new(&time_left))?;
    verdict.doubts.extend(doubt(&history, cut_off));
    let mut stdout = io::stdout().lock();
    let written = match arguments.json {
        true => output::json_line(&mut stdout, &document(&verdict, cut_off)),
        false => write!(stdout, "{verdict}"),
    };
    output::unless_closed(written.and_then(|()| stdout.flush()))?;
    Ok(match verdict.validity() {
        Validity::Valid => ExitCode::SUCCESS,
        Validity::Invalid => ExitCode::from(FAILED),
        Validity::Unknown => ExitCode::from(UNKNOWN),
    })
}

/// Why this history cannot show that a system is right. What it shows to be wrong stays so.
fn doubt(history: &History, cut_off: Option<CutOff>) -> Option<Doubt> {
    let operations = history.operations();
    let reason = match cut_off {
        Some(CutOff { line }) => format!(
            "line {line}, the last one, is cut off; remove it to judge the rest as a whole history"
        ),
        None if operations.iter().any(|it| it.outcome == Outcome::Ok) => return None,
        None => "no operation was answered ok, so the history proves nothing".to_owned(),
    };
    Some(Doubt {
        key: None,
        operations: operations.len(),
        reason,
    })
}

fn options(arguments: &CheckArgs) -> Options {
    Options {
        model: arguments.model,
        consistency: arguments.consistency.into(),
        at_least_once: arguments.at_least_once,
        may_be_negative: arguments.allow_negative,
        has_ended: true,
    }
}

fn load(arguments: &CheckArgs) -> Result<(History, Option<CutOff>), InputError> {
    let what = "the history";
    let path = &arguments.history;
    if path.as_os_str() == "-" {
        return parse(io::stdin().lock()).map_err(|error| InputError::Stdin { what, error });
    }
    File::open(path)
        .and_then(parse)
        .map_err(|error| InputError::File {
            what,
            path: path.clone(),
            error,
        })
}

fn parse(input: impl Read) -> io::Result<(History, Option<CutOff>)> {
    match begin(input)? {
        ([0x1f, 0x8b], input) => parse_text(MultiGzDecoder::new(input)),
        (_, input) => parse_text(input),
    }
}

fn parse_text(input: impl Read) -> io::Result<(History, Option<CutOff>)> {
    let limits = HistoryLimits::default();
    let (first, mut input) = begin(input)?;
    let read = match first {
        // UTF-16 is read as a whole.
        [0xff, 0xfe] | [0xfe, 0xff] => {
            let mut bytes = Vec::new();
            let most = limits.bytes as u64;
            input.by_ref().take(most + 1).read_to_end(&mut bytes)?;
            if bytes.len() as u64 > most {
                let reason = format!("it is UTF-16 of more than {most} bytes; save it as UTF-8");
                return Err(io::Error::other(reason));
            }
            let text = mvm_text::decode(bytes).map_err(io::Error::other)?;
            read(text.as_bytes(), limits)
        }
        _ => read(input, limits),
    };
    read.map_err(|error| match error {
        ReadError::Io(error) => error,
        error => io::Error::other(error),
    })
}

/// The first two bytes, and the whole input.
fn begin(mut input: impl Read) -> io::Result<([u8; 2], impl BufRead)> {
    let mut first = Vec::new();
    input.by_ref().take(2).read_to_end(&mut first)?;
    let mut bytes = [0; 2];
    bytes[..first.len()].copy_from_slice(&first);
    Ok((bytes, BufReader::new(Cursor::new(first).chain(input))))
}

fn document(verdict: &Verdict, cut_off: Option<CutOff>) -> serde_json::Value {
    let findings = verdict.findings.iter().map(|finding| {
        json!({ "name": finding.name, "key": finding.key, "sentences": finding.sentences })
    });
    let doubts = verdict.doubts.iter().map(
        |doubt| json!({ "key": doubt.key, "operations": doubt.operations, "reason": doubt.reason }),
    );
    json!({
        "validity": verdict.validity().to_string(),
        "operations": verdict.operations,
        "findings": findings.collect::<Vec<_>>(),
        "doubts": doubts.collect::<Vec<_>>(),
        "notes": verdict.notes,
        "cut_off_line": cut_off.map(|cut_off| cut_off.line),
    })
}
