# fetch: prints the host's binary.
cat "$home/current"
