# `mvm-ci`, and the static agent that it puts into machines.

{
  lib,
  rustPackages,
  # nixpkgs has this one beside an older default, and drops it when the default is newer.
  rustPackages_1_100 ? rustPackages,
  glibc,
  installShellFiles,
}:

let
  inherit (rustPackages_1_100) rustPlatform;

  common = {
    inherit ((lib.importTOML ../Cargo.toml).workspace.package) version;
    # What the program is built from: a change of the documentation builds nothing again.
    src = lib.fileset.toSource {
      root = ../.;
      fileset = lib.fileset.unions [
        ../.cargo
        ../Cargo.lock
        ../Cargo.toml
        ../checker
        ../cli
        ../common
        ../coordinator
        ../crates
        ../facades
        ../lab
        ../subjects
        ../scenarios
        ../guests/built
        ../packaging/systemd
        ../xtask
      ];
    };
    cargoLock.lockFile = ../Cargo.lock;
    # Its C libraries are those that its crates bring.
    dontCargoUseSystemLibs = true;
    # Plain cargo, which xtask/tests/nix/build.rs can run too.
    auditable = false;
    # Tests boot machines, for which they fetch Debian's packages.
    doCheck = false;
  };

  agent = rustPlatform.buildRustPackage (
    common
    // {
      pname = "mvm-agent";
      buildType = "agent";
      buildNoDefaultFeatures = true;
      buildFeatures = [ "daemon" ];
      cargoBuildFlags = [
        "--package=mvm-agent"
        "--bin=mvm-agent"
      ];
      env = {
        RUSTFLAGS = "-C target-feature=+crt-static";
        # Not in `buildInputs`: there the linker would also take it for the programs that cargo runs during the build.
        LIBRARY_PATH = "${glibc.static}/lib";
      };
    }
  );
in

rustPlatform.buildRustPackage (
  common
  // {
    pname = "mvm-ci";
    cargoBuildFlags = [ "--package=mvm-ci" ];
    buildFeatures = [ "p2p" ];
    env.MVM_AGENT_BINARY = "${agent}/bin/mvm-agent";
    nativeBuildInputs = [ installShellFiles ];
    passthru = { inherit agent; };

    # Where jobs find programs: NixOS has none in the folders of other systems.
    postPatch = ''
      substituteInPlace coordinator/mvm-exec/src/spec.rs \
        --replace-fail '"/usr/local/sbin:' '"/run/current-system/sw/bin:/usr/local/sbin:'
      substituteInPlace packaging/systemd/mvm-ci.service \
        --replace-fail /usr/bin/mvm-ci $out/bin/mvm-ci
    '';

    postInstall = ''
      install -Dm644 packaging/systemd/mvm-ci.service -t $out/lib/systemd/system
      $out/bin/mvm-ci generate man $out/share/man/man1
      $out/bin/mvm-ci generate completions completions
      installShellCompletion --bash completions/mvm-ci.bash --fish completions/mvm-ci.fish --zsh completions/_mvm-ci
    '';

    meta = {
      description = "Tests replicated services on clusters of virtual machines, and runs jobs";
      license = [
        lib.licenses.mit
        lib.licenses.asl20
      ];
      mainProgram = "mvm-ci";
      platforms = [
        "aarch64-linux"
        "x86_64-linux"
      ];
    };
  }
)
