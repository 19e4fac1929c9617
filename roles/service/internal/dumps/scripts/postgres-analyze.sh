# This script gathers the statistics of each database, and writes everything to disk, so that the server stops quickly.
analyze() { analysis | sql; }
in_each_database analyze
sql -c CHECKPOINT
