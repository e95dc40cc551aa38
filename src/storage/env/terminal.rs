//! Reading a secret from the controlling terminal.

use nix::sys::termios::{LocalFlags, SetArg, SpecialCharacterIndices, tcgetattr, tcsetattr};
use std::{
    fs::File,
    io::{self, Read, Write},
};

/// The longest line that a Linux terminal delivers.
const LINE_BYTES_MAX: usize = 4096;

/// Prints `prompt` and reads a line without echo. `None` if the user ends it with Ctrl-C or Ctrl-D.
pub fn read_secret(prompt: &str) -> io::Result<Option<String>> {
    let mut terminal = File::options().read(true).write(true).open("/dev/tty")?;
    let usual = tcgetattr(&terminal)?;
    let mut quiet = usual.clone();
    // Ctrl-C ends the line instead of the process, so that the echo is always restored.
    quiet.local_flags.remove(LocalFlags::ECHO | LocalFlags::ISIG);
    quiet.control_chars[SpecialCharacterIndices::VEOL as usize] =
        usual.control_chars[SpecialCharacterIndices::VINTR as usize];
    tcsetattr(&terminal, SetArg::TCSAFLUSH, &quiet)?;
    let mut line = [0; LINE_BYTES_MAX];
    let read = terminal.write_all(prompt.as_bytes()).and_then(|()| terminal.read(&mut line));
    tcsetattr(&terminal, SetArg::TCSANOW, &usual)?;
    terminal.write_all(b"\n")?;
    let typed = line[..read?].strip_suffix(b"\n");
    typed.map(|typed| String::from_utf8(typed.to_vec()).map_err(|_| io::ErrorKind::InvalidData.into())).transpose()
}
