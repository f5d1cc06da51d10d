//! Shifts the wall clock of one running process. Works on x86-64 only.
//!
//! `LD_PRELOAD` does not work for static and Go binaries, and time namespaces cannot shift the wall
//! clock. All programs read the time through the vDSO (vdso(7)), so this module patches the
//! process's private copy of it, as a debugger would. Monotonic clocks are not affected.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use base_process::{ProcessHandle, Signal};
use object::read::elf::ElfFile64;
use object::{Endianness, Object as _, ObjectSymbol as _};
use tokio::time::{Instant, sleep};

/// The replacement for `clock_gettime(clock: edi, time: rsi)`, written to the unused end of the
/// vDSO.
#[rustfmt::skip]
const REPLACEMENT: [u8; 24] = [
    0xb8, 0xe4, 0, 0, 0,          // mov eax, SYS_clock_gettime
    0x0f, 0x05,                   // syscall
    0x66, 0x90,                   // nop, so that the seconds are aligned
    0x85, 0xff,                   // test edi, edi: CLOCK_REALTIME is 0
    0x75, 0x07,                   // jnz to the ret
    0x48, 0x81, 0x06, 0, 0, 0, 0, // add qword [rsi], seconds
    0xc3, 0, 0, 0,                // ret
];
/// Offset of the seconds operand in [`REPLACEMENT`].
const SECONDS: u64 = 16;
/// Opcode and length of `jmp rel32`.
const JUMP: u8 = 0xe9;
const JUMP_LENGTH: u64 = 5;
/// Threads stop as soon as they are scheduled, unless they are waiting for disk I/O.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);

/// A shifted clock. The shift ends when this is dropped or when the process calls exec.
#[derive(Debug)]
pub struct ProcessClock {
    /// The process's memory. The handle stays bound to it even if the pid is reused.
    memory: File,
    replacement: u64,
}

impl ProcessClock {
    /// Shifts the clock by `seconds`, which may be negative, and briefly stops the process to do
    /// so. Errors can be retried while the process is alive.
    pub async fn jump(process: &ProcessHandle, seconds: i32) -> io::Result<Self> {
        assert_eq!(std::env::consts::ARCH, "x86_64", "the vDSO patch is x86-64 machine code");
        let pid = process.pid();
        let memory = File::options().read(true).write(true).open(format!("/proc/{pid}/mem"))?;
        let vdso = vdso(pid)?;
        let mut image = vec![0; usize::try_from(vdso.end - vdso.start).unwrap()];
        memory.read_exact_at(&mut image, vdso.start)?;
        let end = &image[image.len() - REPLACEMENT.len()..];
        assert!(end == [0; REPLACEMENT.len()] || end[..8] == REPLACEMENT[..8], "no free space in the vDSO");
        let entry = vdso.start + clock_gettime(&image);

        let was_frozen = stopped_at(pid).is_ok();
        if !process.signal(Signal::SIGSTOP)? {
            return Err(io::Error::other("the process has exited"));
        }
        let clock = Self { memory, replacement: vdso.end - REPLACEMENT.len() as u64 };
        let replaced = clock.replace(pid, entry, seconds).await;
        if !was_frozen {
            process.signal(Signal::SIGCONT)?;
        }
        replaced.map(|()| clock)
    }

    /// Whether the patched program is still running.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        self.memory.read_exact_at(&mut [0], self.replacement).is_ok()
    }

    async fn replace(&self, pid: u32, entry: u64, seconds: i32) -> io::Result<()> {
        let deadline = Instant::now() + STOP_TIMEOUT;
        // `eventually` polls too slowly: a long stop would be a fault of its own.
        while stopped_at(pid).is_err() && Instant::now() < deadline {
            sleep(Duration::from_millis(1)).await;
        }
        if stopped_at(pid)?.iter().any(|at| (entry + 1..entry + JUMP_LENGTH).contains(at)) {
            return Err(io::Error::other("a thread is executing the instructions to be patched"));
        }
        self.memory.write_all_at(&REPLACEMENT, self.replacement)?;
        self.set(seconds)?;
        let distance = u32::try_from(self.replacement - entry - JUMP_LENGTH).unwrap();
        self.memory.write_all_at(&[&[JUMP][..], &distance.to_le_bytes()].concat(), entry)
    }

    fn set(&self, seconds: i32) -> io::Result<()> {
        self.memory.write_all_at(&seconds.to_le_bytes(), self.replacement + SECONDS)
    }
}

impl Drop for ProcessClock {
    fn drop(&mut self) {
        let _ended = self.set(0);
    }
}

fn vdso(pid: u32) -> io::Result<Range<u64>> {
    let maps = fs::read_to_string(format!("/proc/{pid}/maps"))?;
    let found = maps.lines().find(|line| line.ends_with("[vdso]")).and_then(|line| {
        let (start, end) = line.split(' ').next()?.split_once('-')?;
        Some(address(start)?..address(end)?)
    });
    found.ok_or_else(|| io::Error::other("the process has no vDSO"))
}

fn clock_gettime(vdso: &[u8]) -> u64 {
    let library = ElfFile64::<Endianness>::parse(vdso).expect("the vDSO is a library");
    let found = library.dynamic_symbols().find(|symbol| symbol.name() == Ok("__vdso_clock_gettime"));
    found.expect("the vDSO exports clock_gettime").address()
}

/// The instruction pointer of each thread (`proc_pid_syscall(5)`). Fails unless all are stopped.
fn stopped_at(pid: u32) -> io::Result<Vec<u64>> {
    let of_thread = |thread: io::Result<fs::DirEntry>| {
        let thread = thread?.path();
        let is_stopped = fs::read_to_string(thread.join("status"))?.contains("State:\tT");
        let call = fs::read_to_string(thread.join("syscall"))?;
        let at = call.split_whitespace().last().and_then(address);
        at.filter(|_| is_stopped).ok_or_else(|| io::Error::other("a thread has not stopped"))
    };
    fs::read_dir(format!("/proc/{pid}/task"))?.map(of_thread).collect()
}

fn address(text: &str) -> Option<u64> {
    u64::from_str_radix(text.trim_start_matches("0x"), 16).ok()
}
