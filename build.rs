//! Bundles the web console (`tools/console`) for the binary to embed.
//!
//! The sources are copied into `OUT_DIR` and built there, so the source tree stays untouched. The result is
//! `$OUT_DIR/console/assets.rs`, an expression of type `&[(&str, &str, &[u8])]`: URL path, content type and bytes.
//! The list is empty if npm is missing or cannot install, because the database must build without the console.
//! `DISTDB_CONSOLE=required` makes that an error.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

/// What the bundle is made from. Tests and lint settings are left out, so that a change to them rebuilds nothing.
const INPUTS: &[&str] = &["package.json", LOCK_FILE, "bundle.mjs", "tsconfig.json", "src"];
const LOCK_FILE: &str = "package-lock.json";
const SWITCH: &str = "DISTDB_CONSOLE";

fn main() -> ExitCode {
    match build() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("cannot build the web console: {error}\nhint: {SWITCH}=off builds distdb without it");
            ExitCode::FAILURE
        }
    }
}

fn build() -> io::Result<()> {
    let sources = cargo_folder("CARGO_MANIFEST_DIR")?.join("tools/console");
    let output = cargo_folder("OUT_DIR")?.join("console");
    fs::create_dir_all(&output)?;
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed={SWITCH}");
    let mut entries = String::new();
    let console = Console::from_variable()?;
    if console == Console::Off {
        println!("cargo::warning=the web console is left out: {SWITCH}=off");
    } else if sources.join("prebuilt").is_dir() {
        // Only the source package has it, so that it builds without Node.js or a network.
        list_assets(&sources.join("prebuilt"), "", &mut entries)?;
    } else if let Some(bundle) = bundle(&sources, &output.join("work"), console)? {
        list_assets(&bundle, "", &mut entries)?;
    }
    fs::write(output.join("assets.rs"), format!("&[\n{entries}]\n"))
}

fn cargo_folder(variable: &str) -> io::Result<PathBuf> {
    env::var_os(variable).map(PathBuf::from).ok_or_else(|| io::Error::other(format!("{variable} is not set")))
}

#[derive(PartialEq)]
enum Console {
    Off,
    IfPossible,
    Required,
}

impl Console {
    fn from_variable() -> io::Result<Console> {
        match &*env::var_os(SWITCH).unwrap_or_default().to_string_lossy() {
            "off" => Ok(Console::Off),
            "on" | "" => Ok(Console::IfPossible),
            "required" => Ok(Console::Required),
            value => {
                Err(io::Error::other(format!("{SWITCH} is {value:?}, but must be \"on\", \"off\" or \"required\"")))
            }
        }
    }
}

/// Returns the folder of the bundle, or `None` after a warning if its dependencies cannot be installed.
fn bundle(sources: &Path, work: &Path, console: Console) -> io::Result<Option<PathBuf>> {
    fs::create_dir_all(work)?;
    for input in INPUTS {
        println!("cargo::rerun-if-changed=tools/console/{input}");
        remove(&work.join(input))?;
        copy(&sources.join(input), &work.join(input))?;
    }
    if let Err(error) = install(work) {
        if console == Console::Required {
            return Err(error);
        }
        let cause = error.to_string();
        println!(
            "cargo::warning=the web console is left out: {}",
            cause.lines().take(3).collect::<Vec<_>>().join("; ")
        );
        println!(
            "cargo::warning=it needs Node.js 26 or later, npm and its registry; then `touch build.rs` and rebuild"
        );
        return Ok(None);
    }
    let bundle = work.join("dist");
    remove(&bundle)?;
    run("node", &["bundle.mjs", "dist"], work)?;
    Ok(Some(bundle))
}

/// Installs the locked dependencies, unless the same lock file was installed before.
fn install(work: &Path) -> io::Result<()> {
    let lock = fs::read(work.join(LOCK_FILE))?;
    // `npm ci` empties node_modules first, so an interrupted installation leaves no stamp.
    let stamp = work.join("node_modules/.installed-lock");
    if fs::read(&stamp).is_ok_and(|installed| installed == lock) {
        return run("node", &["--version"], work);
    }
    // With npm's default retries, a build without a network would stall for over a minute.
    let network = ["--prefer-offline", "--fetch-retries=1", "--fetch-retry-mintimeout=2000", "--fetch-timeout=60000"];
    let quiet = ["--no-audit", "--no-fund", "--no-update-notifier", "--loglevel=error"];
    // esbuild's executable is an optional dependency, which the user's npm settings might omit.
    let ci = ["ci", "--omit=dev", "--include=optional", "--ignore-scripts"];
    run("npm", &[ci, network, quiet].concat(), work)?;
    // npm succeeds even if an optional dependency could not be fetched.
    run("node", &["--eval", "require('esbuild').transformSync('')", "--input-type=commonjs"], work)?;
    fs::write(stamp, lock)
}

/// Captures the program's output, because cargo would read it as instructions.
fn run(program: &str, arguments: &[&str], folder: &Path) -> io::Result<()> {
    let output = Command::new(program).args(arguments).current_dir(folder).output();
    let output = output.map_err(|error| io::Error::other(format!("cannot run {program}: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    let message = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("{program} failed ({})\n{}", output.status, message.trim())))
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        // Not `fs::copy`, which would carry over the permissions of a read-only source tree.
        let bytes = fs::read(from).map_err(|error| io::Error::other(format!("{}: {error}", from.display())))?;
        return fs::write(to, bytes);
    }
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        copy(&from.join(&name), &to.join(&name))?;
    }
    Ok(())
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(metadata) if metadata.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(_) => Ok(()),
    }
}

/// Appends one tuple per file below `folder`, in name order so that builds are reproducible.
fn list_assets(folder: &Path, prefix: &str, entries: &mut String) -> io::Result<()> {
    let mut files = fs::read_dir(folder)?.collect::<io::Result<Vec<_>>>()?;
    files.sort_by_key(fs::DirEntry::file_name);
    for file in files {
        let (path, url) = (file.path(), format!("{prefix}/{}", file.file_name().to_string_lossy()));
        if path.is_dir() {
            list_assets(&path, &url, entries)?;
            continue;
        }
        let content_type = content_type(&url)?;
        let url = if url == "/index.html" { "/" } else { &url };
        entries.push_str(&format!("    ({url:?}, {content_type:?}, include_bytes!({path:?}).as_slice()),\n"));
    }
    Ok(())
}

fn content_type(name: &str) -> io::Result<&'static str> {
    match name.rsplit('.').next() {
        Some("html") => Ok("text/html; charset=utf-8"),
        Some("js") => Ok("text/javascript; charset=utf-8"),
        Some("css") => Ok("text/css; charset=utf-8"),
        Some("txt") => Ok("text/plain; charset=utf-8"),
        Some("woff2") => Ok("font/woff2"),
        Some("svg") => Ok("image/svg+xml"),
        _ => Err(io::Error::other(format!("build.rs knows no content type for {name}"))),
    }
}
