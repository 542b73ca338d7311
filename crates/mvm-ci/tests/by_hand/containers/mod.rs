//! Container images and compose files. The images have the static BusyBox, and no test contacts a registry.

mod builds;
mod compose;
mod deterministic;
mod entry_points;
mod environment;
mod health;
mod holds;
mod jobs;
#[cfg(target_arch = "x86_64")]
mod kvm;
mod machines;
mod public_network;
mod run;
mod servers;
mod versions;
mod volumes;

use std::{
    fs,
    os::unix::fs::symlink,
    path::Path,
    process::{Command, Output},
};

use mvm_machine_core::{cache::Cache, image};
use serde_json::{Value, json};
use tempfile::TempDir;

/// A folder with the image `archive:image.tar`.
struct Project(TempDir);

impl Project {
    /// The image has a shell, the user `app`, and that user's folder `/store` with one file.
    fn new(config: &Value) -> Project {
        let project = Project(tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap());
        let commands = "sh cat id sleep sync touch hostname httpd wget nslookup ip stat test true";
        project.image("image.tar", commands, config);
        project
    }

    /// Writes an archive as `docker save` does. All images with the same commands share a root, and so a snapshot.
    fn image(&self, name: &str, commands: &str, config: &Value) {
        self.changed_image(name, commands, config, "true");
    }

    /// Like [`Project::image`], after the shell command `change` has run in the image's root.
    fn changed_image(&self, name: &str, commands: &str, config: &Value, change: &str) {
        let work = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let root = work.path().join("tree");
        for folder in ["bin", "deep/inner", "etc", "store"] {
            fs::create_dir_all(root.join(folder)).unwrap();
        }
        fs::copy(
            image::tools(&Cache::for_user().unwrap()).unwrap(),
            root.join("bin/busybox"),
        )
        .unwrap();
        for command in commands.split(' ') {
            symlink("busybox", root.join("bin").join(command)).unwrap();
        }
        fs::write(
            root.join("etc/passwd"),
            "root:x:0:0::/:/bin/sh\napp:x:70:71::/store:/bin/sh\n",
        )
        .unwrap();
        fs::write(
            root.join("etc/group"),
            "root:x:0:\napp:x:71:\ncerts:x:90:app\n",
        )
        .unwrap();
        fs::write(root.join("deep/inner/file"), "").unwrap();
        fs::write(root.join("store/seed"), "from the image\n").unwrap();
        shell(&root, change);
        let tar = "tar --sort=name --mtime=@0 --mode=u=rwX,go=rX -C tree";
        let layer = format!(
            "{tar} --owner=0 --group=0 -cf layer.tar bin deep etc && {tar} --owner=70 --group=71 -rf layer.tar store"
        );
        let sum = shell(work.path(), &format!("{layer} && sha256sum layer.tar"));
        let rootfs = json!({ "type": "layers", "diff_ids": [format!("sha256:{}", &sum[..64])] });
        let config = json!({ "architecture": mvm_machine_core::arch::HOST.debian, "os": "linux", "config": config, "rootfs": rootfs });
        let manifest =
            json!([{ "Config": "config.json", "RepoTags": ["test:1"], "Layers": ["layer.tar"] }]);
        fs::write(work.path().join("config.json"), config.to_string()).unwrap();
        fs::write(work.path().join("manifest.json"), manifest.to_string()).unwrap();
        shell(
            work.path(),
            "tar -cf image.tar manifest.json config.json layer.tar",
        );
        fs::rename(work.path().join("image.tar"), self.path().join(name)).unwrap();
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_mvm-ci"));
        command
            .args(arguments)
            .current_dir(self.path())
            .env("MVM_CI_IMAGE_ENGINES", "")
            .env_remove("MVM_CI_RUNS");
        command
    }

    /// Runs the program, which must exit with `code`, and returns both of its outputs.
    #[track_caller]
    fn check(&self, arguments: &[&str], code: i32) -> String {
        let Output {
            status,
            stdout,
            stderr,
        } = self.command(arguments).output().unwrap();
        let text = String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned();
        assert_eq!(status.code(), Some(code), "{text}");
        text
    }
}

fn shell(folder: &Path, line: &str) -> String {
    let output = Command::new("sh")
        .args(["-c", line])
        .current_dir(folder)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}
