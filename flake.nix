{
  description = "Tests replicated services on clusters of virtual machines, and runs jobs";

  inputs.nixpkgs.url = "github:NixOS/nixpkgs/nixos-unstable";

  outputs =
    { nixpkgs, ... }:
    assert import ./nix/check-version.nix builtins.nixVersion;
    let
      forEachSystem = output: {
        aarch64-linux = output nixpkgs.legacyPackages.aarch64-linux;
        x86_64-linux = output nixpkgs.legacyPackages.x86_64-linux;
      };
      rust = pkgs: pkgs.rustPackages_1_100 or pkgs.rustPackages;
      package = pkgs: pkgs.callPackage ./nix/package.nix { };
    in
    {
      packages = forEachSystem (pkgs: {
        default = package pkgs;
      });

      nixosModules.default = ./nix/module.nix;

      checks = forEachSystem (pkgs: {
        mvm-ci = package pkgs;
        simple-network = import ./tests/simple-network-test.nix { inherit pkgs; };
        vm-cluster = import ./tests/vm-cluster-test.nix { inherit pkgs; };
      });

      devShells = forEachSystem (pkgs: {
        default = pkgs.mkShell {
          packages = [
            (rust pkgs).cargo
            (rust pkgs).clippy
            (rust pkgs).rustc
            (rust pkgs).rustfmt
            # What tests and scenarios start.
            pkgs.e2fsprogs
            pkgs.python3
            pkgs.qemu_kvm
            # For the public client of workflows, in tests.
            pkgs.openssl
            pkgs.pkg-config
          ];
          # The agent that runs in machines is static.
          LIBRARY_PATH = "${pkgs.glibc.static}/lib";
        };
      });
    };
}
