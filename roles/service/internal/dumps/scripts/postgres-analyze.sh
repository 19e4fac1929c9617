# This script gathers the statistics of each database, and writes everything to disk, so that the server stops quickly.
analyze() { sql -c ANALYZE; }
in_each_database analyze
sql -c CHECKPOINT
