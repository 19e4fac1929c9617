# This script writes a dump, while Redis serves.
redis --rdb "$dir/dump.rdb"
