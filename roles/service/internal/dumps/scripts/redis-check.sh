# This script confirms that a restored Redis answers, and prints the number of its keys. Redis itself has verified the dump's checksum.
await_server
redis info keyspace | tr -d '\r'
