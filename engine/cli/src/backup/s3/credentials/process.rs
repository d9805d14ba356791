//! Credentials that a profile's `credential_process` prints.

use std::io::{self, ErrorKind, Read};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use super::Credentials;
use crate::backup::s3::wait::{POLL_INTERVAL, interruptibly};
use crate::deadline::{Deadline, pause};
use crate::interrupt::CLEAN_UP_TIMEOUT;

const TIMEOUT: Duration = Duration::from_mins(1);
const OUTPUT_BYTES_MAX: u64 = 64 << 10;

/// No error repeats the arguments or the output, which may have secrets.
pub(super) fn run(line: &str) -> Result<Credentials, String> {
    let words = shlex::split(line).unwrap_or_default();
    let (program, arguments) = words.split_first().ok_or("check the quotes of its command")?;
    let failed = |error| format!("cannot run {program}: {error}");
    // Standard input may carry a backup.
    let child =
        Command::new(program).args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
    let mut child = child.map_err(failed)?;
    let outcome =
        output(&mut child).inspect_err(|_| drop(child.kill().and_then(|()| child.wait())));
    let (status, json) = outcome.map_err(failed)?;
    if !status.success() {
        return Err(format!("{program} failed ({status})"));
    }
    Credentials::from_json(&json)
        .ok_or_else(|| format!("{program} must print JSON with AccessKeyId and SecretAccessKey"))
}

fn output(child: &mut Child) -> io::Result<(ExitStatus, Vec<u8>)> {
    let pipe = child.stdout.take().expect("the output is piped");
    let bytes = interruptibly(TIMEOUT, CLEAN_UP_TIMEOUT, || {
        let mut bytes = Vec::new();
        pipe.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes).map(|_| bytes)
    })??;
    let deadline = Deadline::after(CLEAN_UP_TIMEOUT);
    while deadline.remaining().is_some() {
        if let Some(status) = child.try_wait()? {
            return Ok((status, bytes));
        }
        pause(POLL_INTERVAL);
    }
    Err(ErrorKind::TimedOut.into())
}
