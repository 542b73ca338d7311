"""Starts the workflow here, since compiling its module may take longer than a client's `setup` may."""

start_all()
node1.wait_until_succeeds("mvm-ci flow deploy /compat.wasm", timeout=600)
node1.succeed("mvm-ci flow start compat listens")
workload.run()
