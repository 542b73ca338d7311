# Builds the packages that test.py uses.
exec cargo xtask package --container --out target/package
