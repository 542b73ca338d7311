//! QEMU's command line for one machine: pure, from a specification to arguments.
//!
//! Everything the machine talks through (console, monitor, agent, network) is an inherited end of a
//! socket pair: no socket files, no path limit, no start order. Starting the process and talking to it
//! is `machine`'s work; which QEMU the host has is `host`'s.

use std::{ffi::OsString, os::fd::RawFd, path::Path};

use mvm_agent::boot::{DETERMINISTIC_WORD, PORT_NAME, SHARED_PORT_NAME};

use crate::{
    arch::{self, Arch},
    debian::ROOT_SERIAL,
    image::SHARED_SERIAL,
    machine::{Accelerator, Gateway, MacAddress, MachineSpec, Memory, Mtu},
    stepping::SHIFT,
};

/// The descriptors QEMU inherits, by what is behind them.
#[derive(Debug)]
pub(crate) struct Descriptors {
    pub(crate) console: RawFd,
    pub(crate) monitor: RawFd,
    pub(crate) agent: RawFd,
    pub(crate) shared: RawFd,
    /// One per NIC of the specification, in its order.
    pub(crate) nics: Vec<RawFd>,
    /// One per private disk of the specification, in its order.
    pub(crate) disks: Vec<Export>,
    /// Only for a stepped machine: one per file of [`read_only_files`].
    pub(crate) served_files: Option<Vec<Export>>,
    /// Whether the stepper may fork QEMU. It then forbids other programs by itself.
    pub(crate) forks: bool,
}

/// Where QEMU finds a disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct Export {
    pub(crate) descriptor: RawFd,
    /// What the server at the other end calls it.
    pub(crate) name: String,
}

/// How a machine comes up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// From its kernel's first instruction.
    Cold,
    /// From a saved state that is told over the monitor.
    Incoming,
}

/// How much translated code a TCG machine keeps, as a share of its memory. QEMU's own choice is up to 1 GiB whatever the
/// guest, and one that runs for minutes fills it.
const TRANSLATED_SHARE: u32 = 4;
/// One server in Go needs 70 MiB, and each restart adds to that. Unused space takes no memory.
const TRANSLATED_MIB_MIN: u32 = 256;
/// The cycle counter of a stepped guest counts virtual nanoseconds.
const STEPPED_COUNTER_KHZ: u32 = 1_000_000;
/// [`mvm_clock::EPOCH`], on the guest's own clock.
const STEPPED_RTC: &str = "base=2027-01-01T00:00:00,clock=vm";
/// A network card that neither boots from its network nor has its driver announce it after a migration: a machine does that
/// itself, once it knows who it is. With such announcements on offer, QEMU 7.2 dies when the driver of a resumed machine resets
/// its card, as newer kernels do at power-off.
const CARD: &str = "virtio-net-pci,romfile=,guest_announce=off";
/// Kernel parameters for guests that are emulated.
const TCG_KERNEL_PARAMETERS: [&str; 2] = [
    // Programs at random addresses are translated anew each time they start: four fifths of what a small one costs.
    "norandmaps",
    // An emulated processor does not speculate: nothing is lost, and programs start a thirtieth sooner.
    "mitigations=off",
];
/// Kernel parameters for guests without systemd: nobody is in them who loads a policy for AppArmor or TOMOYO,
/// which would be asked at each start of a program all the same: a fifteenth of what a small one costs.
const MINIMAL_KERNEL_PARAMETERS: [&str; 1] = ["lsm=landlock,yama"];
/// Kernel parameters that cut a second off a TCG boot; each one's reason is its comment.
const KERNEL_PARAMETERS: &[&str] = &[
    // Panics still print; a chatty serial console costs 0.1 s and more under TCG.
    "quiet",
    // A panic resets, and `-action reboot=shutdown` makes that QEMU's end: no hung machine.
    "panic=-1",
    // They wake idle guests; and a guest that waits long for its host's processor is no lockup either.
    "nowatchdog",
    "nosoftlockup",
    // Crypto self-tests: 0.4 s.
    "cryptomgr.notests",
    // Debian's kernel clears all memory that it hands out to itself: 0.1 s.
    "init_on_alloc=0",
    "random.trust_cpu=on",
    // Twice a second it would look whether memory is worth compacting.
    "sysctl.vm.compaction_proactiveness=0",
    // The names eth0.. are what the agent renames from; no udev is there to do it.
    "net.ifnames=0",
];

/// Returns the arguments after the program name.
pub(crate) fn arguments(
    spec: &MachineSpec,
    start: Start,
    descriptors: &Descriptors,
) -> Vec<OsString> {
    arguments_for(&arch::GUEST, spec, start, descriptors)
}

fn arguments_for(
    arch: &Arch,
    spec: &MachineSpec,
    start: Start,
    descriptors: &Descriptors,
) -> Vec<OsString> {
    let is_stepped = descriptors.served_files.is_some();
    // A stepped guest's requests reach its devices at once, not when a descriptor is polled.
    let virtio = if is_stepped { ",ioeventfd=off" } else { "" };
    let mut line = Line::default();
    line.option("-name", &spec.name);
    line.flag("-nodefaults");
    line.flag("-no-user-config");
    line.option("-display", "none");
    // `spawn=deny` also forbids `exec:` migration; saves and restores use `fd:`.
    let spawn = if descriptors.forks { "allow" } else { "deny" };
    line.option(
        "-sandbox",
        format!("on,obsolete=deny,elevateprivileges=deny,spawn={spawn},resourcecontrol=deny"),
    );
    line.option("-machine", format!("{},memory-backend=ram", arch.machine));
    match spec.accelerator {
        Accelerator::Kvm => {
            line.option("-accel", format!("kvm{}", accel_properties(spec, "kvm")));
            line.option("-cpu", "host");
        }
        Accelerator::Tcg => {
            let translated_mib = (spec.memory_mib / TRANSLATED_SHARE).max(TRANSLATED_MIB_MIN);
            let more = accel_properties(spec, "tcg");
            line.option("-accel", format!("tcg,tb-size={translated_mib}{more}"));
            let less = if is_stepped {
                arch.no_random_instructions
            } else {
                ""
            };
            line.option("-cpu", format!("{}{less}", arch.tcg_processor));
        }
    }
    if is_stepped {
        line.option("-icount", format!("shift={SHIFT},sleep=off"));
        line.option("-rtc", STEPPED_RTC);
        line.option("-seed", "1");
    }
    line.option("-smp", spec.cpus.to_string());
    line.option("-m", format!("{}M", spec.memory_mib));
    let size = spec.memory_mib;
    match &spec.memory {
        Memory::Anonymous => {
            line.option("-object", format!("memory-backend-ram,id=ram,size={size}M"));
        }
        Memory::Own(file) => {
            let prefix = format!("memory-backend-file,id=ram,size={size}M,share=on,mem-path=");
            line.path("-object", &prefix, file);
        }
        Memory::Frozen(file) => {
            let prefix = format!("memory-backend-file,id=ram,size={size}M,share=off,mem-path=");
            line.path("-object", &prefix, file);
        }
    }
    if start == Start::Incoming || is_stepped {
        // Stopped at first, so that several machines can continue together.
        line.flag("-S");
    }
    if start == Start::Incoming {
        line.option("-incoming", "defer");
    }
    line.option("-action", "reboot=shutdown,panic=shutdown");
    line.path("-kernel", "", &spec.image.kernel);
    line.path("-initrd", "", &spec.image.initramfs);
    let console = format!("console={}", arch.console);
    let stepped_rate = arch
        .counter_rate_parameter
        .map(|name| format!("{name}={STEPPED_COUNTER_KHZ}"));
    let mut parameters = vec![console.as_str()];
    parameters.extend(KERNEL_PARAMETERS);
    parameters.extend(arch.kernel_parameters);
    if spec.accelerator == Accelerator::Tcg {
        parameters.extend(TCG_KERNEL_PARAMETERS);
    }
    if is_stepped {
        parameters.extend(stepped_rate.as_deref());
        parameters.push(DETERMINISTIC_WORD);
    }
    if !spec.image.has_systemd() {
        parameters.extend(MINIMAL_KERNEL_PARAMETERS);
    }
    parameters.extend(spec.kernel_parameters.iter().map(String::as_str));
    line.option("-append", parameters.join(" "));

    line.option(
        "-chardev",
        format!("socket,id=console,fd={}", descriptors.console),
    );
    line.option("-serial", "chardev:console");
    line.option(
        "-chardev",
        format!("socket,id=monitor,fd={}", descriptors.monitor),
    );
    line.option("-mon", "chardev=monitor,mode=control");
    // The first one is for a console, which there is none of.
    line.option("-device", format!("virtio-serial-pci,max_ports=3{virtio}"));
    line.option(
        "-chardev",
        format!("socket,id=agent,fd={}", descriptors.agent),
    );
    line.option(
        "-device",
        format!("virtserialport,chardev=agent,name={PORT_NAME}"),
    );
    line.option(
        "-chardev",
        format!("socket,id=shared,fd={}", descriptors.shared),
    );
    line.option(
        "-device",
        format!("virtserialport,chardev=shared,name={SHARED_PORT_NAME}"),
    );
    if !is_stepped {
        line.option("-device", "virtio-rng-pci");
    }

    for (name, drive) in drives(spec) {
        let cache = match (drive, &descriptors.served_files) {
            // Nobody writes them, so no lock is needed, and many machines share them.
            (Drive::ReadOnly(_, path), None) => {
                let prefix =
                    format!("if=none,id={name},format=raw,readonly=on,file.locking=off,file=");
                line.path("-drive", &prefix, path);
                ""
            }
            (Drive::ReadOnly(place, _), Some(served)) => {
                line.export(&name, served.get(place), "read-only=on");
                ""
            }
            // Nothing may lie above the server, which would then not see what the guest writes.
            (Drive::Private(place), _) => {
                line.export(&name, descriptors.disks.get(place), "discard=unmap");
                // The guest flushes what must last.
                ",write-cache=on"
            }
        };
        // A full disk of the host is the guest's error, not a machine that waits for somebody to make room.
        line.option(
            "-device",
            format!("virtio-blk-pci,drive={name}{cache},werror=report,serial={name}{virtio}"),
        );
    }
    if spec.gateway.is_some() {
        // Before the others, so that the guest's kernel numbers it 0. QEMU's own addresses are those the guest is told.
        line.option("-netdev", "user,id=gateway");
        let mac = Gateway::MAC;
        line.option("-device", format!("{CARD},netdev=gateway,mac={mac}"));
    }
    let cards = spec.nics.iter().zip(&descriptors.nics);
    for (index, (nic, descriptor)) in (0..=u8::MAX).zip(cards) {
        let mac = MacAddress::of_card(index);
        // The guest's driver assumes the standard one by itself.
        let mtu = match nic.mtu {
            Mtu::STANDARD => String::new(),
            mtu => format!(",host_mtu={}", mtu.bytes()),
        };
        line.option(
            "-netdev",
            format!("stream,id=net{index},server=off,addr.type=fd,addr.str={descriptor}"),
        );
        line.option(
            "-device",
            format!("{CARD},netdev=net{index},mac={mac}{mtu}{virtio}"),
        );
    }
    // Last, since of some options QEMU takes the last.
    for option in &spec.qemu_options {
        line.flag(option);
    }
    line.arguments
}

/// Returns the properties that the extra options give an accelerator, each after a comma. They
/// belong in our own `-accel`, because QEMU ignores all after the first that works.
fn accel_properties<'a>(spec: &'a MachineSpec, name: &str) -> &'a str {
    spec.qemu_options
        .windows(2)
        .filter(|pair| pair[0] == "-accel")
        .filter_map(|pair| pair[1].strip_prefix(name))
        .find(|rest| rest.starts_with(','))
        .unwrap_or_default()
}

/// What is behind a disk of the guest.
enum Drive<'a> {
    /// A file that many machines read, and its place among those.
    ReadOnly(usize, &'a Path),
    /// The private disk at this place of the specification.
    Private(usize),
}

/// The files of the image that are disks, with what QEMU calls them.
pub(crate) fn read_only_files(spec: &MachineSpec) -> impl Iterator<Item = (&'static str, &Path)> {
    let files = [
        (SHARED_SERIAL, &spec.image.shared),
        (ROOT_SERIAL, &spec.image.root),
    ];
    files
        .into_iter()
        .filter_map(|(name, file)| Some((name, file.as_deref()?)))
}

/// All disks with what QEMU calls them, in the order in which the guest's kernel names them.
fn drives(spec: &MachineSpec) -> Vec<(String, Drive<'_>)> {
    let read_only = read_only_files(spec).enumerate();
    let read_only =
        read_only.map(|(place, (name, file))| (name.to_owned(), Drive::ReadOnly(place, file)));
    let private = spec.private_disks().enumerate();
    let private = private.map(|(place, (name, _))| (name, Drive::Private(place)));
    let mut drives: Vec<_> = read_only.chain(private).collect();
    // Those that began empty are to be vdb and up, as they are in tests for NixOS. All others are found by their serial numbers.
    let others = drives.len() - spec.empty_disks.len();
    drives[1.min(others)..].rotate_right(spec.empty_disks.len());
    drives
}

/// What the guest's kernel calls each private disk, such as `vdb`, in the order of the specification.
pub(crate) fn device_names(spec: &MachineSpec) -> Vec<String> {
    let mut names = Vec::new();
    for (number, (_, drive)) in drives(spec).iter().enumerate() {
        if let Drive::Private(place) = drive {
            names.push((*place, device_name(number)));
        }
    }
    names.sort();
    names.into_iter().map(|(_, name)| name).collect()
}

/// After `vdz` come `vdaa` and up.
fn device_name(number: usize) -> String {
    let mut letters = Vec::new();
    let mut rest = number + 1;
    while rest > 0 {
        letters.insert(0, char::from(b'a' + ((rest - 1) % 26) as u8));
        rest = (rest - 1) / 26;
    }
    format!("vd{}", letters.into_iter().collect::<String>())
}

#[derive(Default)]
struct Line {
    arguments: Vec<OsString>,
}

impl Line {
    fn flag(&mut self, name: &str) {
        self.arguments.push(name.into());
    }

    fn option(&mut self, name: &str, value: impl AsRef<str>) {
        self.flag(name);
        self.arguments.push(value.as_ref().into());
    }

    /// Adds a disk that a server of ours has.
    fn export(&mut self, name: &str, export: Option<&Export>, access: &str) {
        let export = export.cloned().unwrap_or_default();
        let (descriptor, export) = (export.descriptor, export.name.replace(',', ",,"));
        self.option(
            "-blockdev",
            format!("driver=nbd,node-name={name},server.type=fd,server.str={descriptor},export={export},{access}"),
        );
    }

    /// Adds an option that ends in a path; in a key list QEMU reads a doubled comma as a comma.
    fn path(&mut self, name: &str, prefix: &str, path: &Path) {
        self.flag(name);
        let mut value = OsString::from(prefix);
        if prefix.is_empty() {
            value.push(path);
        } else {
            value.push(path.to_string_lossy().replace(',', ",,"));
        }
        self.arguments.push(value);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use expect_test::expect;

    use super::*;
    use crate::{console::Console, data_disk::DataDisk, image::Image, machine::Nic};

    fn disk() -> DataDisk {
        DataDisk::empty(&std::env::temp_dir().join("data"), 1 << 20).unwrap()
    }

    fn spec() -> MachineSpec {
        MachineSpec {
            name: "node1".into(),
            memory_mib: 256,
            cpus: 1,
            image: Image::for_test("/cache/vmlinux", "/cache/initramfs", Some("/cache/a,b")),
            nics: vec![Nic::default()],
            gateway: None,
            data_disk: Some(disk()),
            empty_disks: Vec::new(),
            memory: Memory::Anonymous,
            accelerator: Accelerator::Tcg,
            kernel_parameters: vec!["mvm.probe".into()],
            qemu_options: Vec::new(),
            console: Console::new("/run/console".into(), Instant::now()),
            qemu: "qemu-system-x86_64".into(),
            qemu_log: "/run/qemu.log".into(),
        }
    }

    fn line(spec: &MachineSpec) -> String {
        line_for(&arch::X86_64, spec)
    }

    fn line_for(arch: &Arch, spec: &MachineSpec) -> String {
        let descriptors = Descriptors {
            served_files: None,
            forks: false,
            console: 10,
            monitor: 11,
            agent: 12,
            shared: 9,
            nics: (13..).take(spec.nics.len()).collect(),
            disks: spec
                .private_disks()
                .zip(20..)
                .map(|((name, _), descriptor)| Export {
                    descriptor,
                    name: format!("node1,{name}"),
                })
                .collect(),
        };
        let arguments = arguments_for(arch, spec, Start::Cold, &descriptors);
        let text: Vec<_> = arguments
            .iter()
            .map(|argument| argument.to_string_lossy())
            .collect();
        text.join(" ").replace(" -", "\n-")
    }

    #[test]
    fn the_whole_line() {
        expect![[r#"
            -name node1
            -nodefaults
            -no-user-config
            -display none
            -sandbox on,obsolete=deny,elevateprivileges=deny,spawn=deny,resourcecontrol=deny
            -machine q35,vmport=off,usb=off,hpet=off,sata=off,smbus=off,memory-backend=ram
            -accel tcg,tb-size=256
            -cpu max,-erms,-fsrm,-smap,-smep
            -smp 1
            -m 256M
            -object memory-backend-ram,id=ram,size=256M
            -action reboot=shutdown,panic=shutdown
            -kernel /cache/vmlinux
            -initrd /cache/initramfs
            -append console=ttyS0 quiet panic=-1 nowatchdog nosoftlockup cryptomgr.notests init_on_alloc=0 random.trust_cpu=on sysctl.vm.compaction_proactiveness=0 net.ifnames=0 tsc=reliable noreplace-smp no_timer_check norandmaps mitigations=off lsm=landlock,yama mvm.probe
            -chardev socket,id=console,fd=10
            -serial chardev:console
            -chardev socket,id=monitor,fd=11
            -mon chardev=monitor,mode=control
            -device virtio-serial-pci,max_ports=3
            -chardev socket,id=agent,fd=12
            -device virtserialport,chardev=agent,name=org.mvm-ci.agent
            -chardev socket,id=shared,fd=9
            -device virtserialport,chardev=shared,name=org.mvm-ci.shared
            -device virtio-rng-pci
            -drive if=none,id=shared,format=raw,readonly=on,file.locking=off,file=/cache/a,,b
            -device virtio-blk-pci,drive=shared,werror=report,serial=shared
            -blockdev driver=nbd,node-name=data,server.type=fd,server.str=20,export=node1,,data,discard=unmap
            -device virtio-blk-pci,drive=data,write-cache=on,werror=report,serial=data
            -netdev stream,id=net0,server=off,addr.type=fd,addr.str=13
            -device virtio-net-pci,romfile=,guest_announce=off,netdev=net0,mac=52:54:00:12:00:00"#]].assert_eq(&line(&spec()));
    }

    #[test]
    fn arm64_under_kvm_has_the_processor_and_interrupt_controller_of_the_host() {
        let spec = MachineSpec {
            accelerator: Accelerator::Kvm,
            ..spec()
        };
        let line = line_for(&arch::AARCH64, &spec);
        for part in [
            "-machine virt,gic-version=max,",
            "-cpu host\n",
            "console=ttyAMA0 ",
        ] {
            assert!(line.contains(part), "{line}");
        }
        assert!(!line.contains("tsc"), "{line}");
    }

    #[test]
    fn what_somebody_adds_comes_last() {
        let spec = MachineSpec {
            qemu_options: vec!["-device".into(), "e1000".into()],
            ..spec()
        };
        assert!(line(&spec).ends_with("\n-device e1000"));
    }

    #[test]
    fn the_first_accel_has_the_extra_properties_of_its_accelerator() {
        let options = [
            "-accel",
            "kvm,kernel-irqchip=on",
            "-accel",
            "tcg,thread=single",
        ];
        for (accelerator, expected) in [
            (Accelerator::Kvm, ",kernel-irqchip=on"),
            (Accelerator::Tcg, ",thread=single"),
        ] {
            let line = line(&MachineSpec {
                accelerator,
                qemu_options: options.map(str::to_owned).into(),
                ..spec()
            });
            let first = line.lines().find(|option| option.starts_with("-accel"));
            assert!(first.unwrap().trim_end().ends_with(expected), "{line}");
        }
    }

    #[test]
    fn disks_that_begin_empty_are_the_second_and_up() {
        let order = |spec: &MachineSpec| {
            let line = line(spec);
            let serials = line.split(",serial=").skip(1);
            let serials = serials.map(|rest| rest.split('\n').next().unwrap().to_owned());
            serials.collect::<Vec<_>>().join(" ")
        };
        let mut spec = spec();
        assert_eq!(order(&spec), "shared data");
        assert_eq!(device_names(&spec), ["vdb"]);
        spec.empty_disks = vec![disk(), disk()];
        assert_eq!(order(&spec), "shared disk1 disk2 data");
        assert_eq!(device_names(&spec), ["vdd", "vdb", "vdc"]);
        spec.data_disk = None;
        assert_eq!(order(&spec), "shared disk1 disk2");
    }

    #[test]
    fn disks_are_named_as_linux_does_it() {
        let names = [0, 25, 26, 51, 52, 701, 702].map(device_name);
        assert_eq!(
            names,
            ["vda", "vdz", "vdaa", "vdaz", "vdba", "vdzz", "vdaaa"]
        );
    }

    #[test]
    fn every_card_has_its_size_and_the_way_out_comes_first() {
        let spec = MachineSpec {
            nics: vec![
                Nic {
                    mtu: Mtu::new(9000).unwrap(),
                },
                Nic::default(),
            ],
            gateway: Some(Gateway),
            data_disk: None,
            ..spec()
        };
        let line = line(&spec);
        let (_, cards) = line.split_once("serial=shared\n").unwrap();
        expect![[r#"
            -netdev user,id=gateway
            -device virtio-net-pci,romfile=,guest_announce=off,netdev=gateway,mac=52:54:00:67:77:00
            -netdev stream,id=net0,server=off,addr.type=fd,addr.str=13
            -device virtio-net-pci,romfile=,guest_announce=off,netdev=net0,mac=52:54:00:12:00:00,host_mtu=9000
            -netdev stream,id=net1,server=off,addr.type=fd,addr.str=14
            -device virtio-net-pci,romfile=,guest_announce=off,netdev=net1,mac=52:54:00:12:00:01"#]]
        .assert_eq(cards);
    }
}
