# What our files use of nixpkgs, to evaluate them without it (xtask/tests/nix). Nothing here can be built.

let
  lib = import ./lib.nix;

  # All that a package is made from is evaluated with its path.
  package =
    name: parts:
    parts
    // {
      type = "derivation";
      inherit name;
      outPath = builtins.deepSeq parts "/nix/store/${name}";
    };
  # A file that would be written is named after what is in it.
  write = name: text: package "${name}=${text}" { };

  # The options of NixOS that our files set.
  options = {
    environment.systemPackages = lib.mkOption { default = [ ]; };
    networking.firewall = {
      allowedTCPPorts = lib.mkOption { default = [ ]; };
      enable = lib.mkOption { default = true; };
    };
    systemd.packages = lib.mkOption { default = [ ]; };
    systemd.services = lib.mkOption { default = { }; };
    users.groups = lib.mkOption { default = { }; };
    users.users = lib.mkOption { default = { }; };
    virtualisation.qemu.options = lib.mkOption { default = [ ]; };
  };

  pkgs =
    lib.genAttrs [
      "busybox"
      "curl"
      "e2fsprogs"
      "installShellFiles"
      "iptables"
      "jq"
      "openssl"
      "pkg-config"
      "python3"
      "qemu_kvm"
    ] (name: package name { })
    // {
      inherit lib;
      callPackage =
        file: more:
        let
          function = import file;
        in
        function (builtins.intersectAttrs (builtins.functionArgs function) pkgs // more);
      formats.toml = _: {
        type = null;
        generate = name: value: write name (builtins.toJSON value);
      };
      glibc = package "glibc" { static = package "glibc-static" { }; };
      mkShell = package "shell";
      # A configuration of NixOS with these modules.
      nixos =
        modules:
        lib.evalModules {
          modules = [ { inherit options; } ] ++ modules;
          arguments = { inherit lib pkgs; };
        };
      rustPackages = lib.genAttrs [ "cargo" "clippy" "rustc" "rustfmt" ] (name: package name { }) // {
        rustPlatform.buildRustPackage = parts: package parts.pname parts;
      };
      rustPackages_1_100 = pkgs.rustPackages;
      testers.runNixOSTest =
        test:
        let
          nodes = lib.mapAttrs (_: node: pkgs.nixos [ test.defaults node ]) test.nodes;
          parts = {
            inherit nodes;
            inherit (test) testScript;
          };
        in
        package "vm-test-run-${test.name}" (parts // { driverInteractive = package "nixos-test-driver-${test.name}" parts; });
      writeText = write;
      writeTextDir = write;
    };
in
pkgs
