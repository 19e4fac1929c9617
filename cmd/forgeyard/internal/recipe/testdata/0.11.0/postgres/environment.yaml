# Where PostgreSQL runs. After a change, repeat install.sh.

name: blog-db/live

# It runs on one of the hosts with these labels, and stays there.
hosts: ["data"]

# Only the fleet's own machines and their containers reach this port.
listen: private:5442

# Keep --auth-host. Other containers may seem to connect from 127.0.0.1, for which PostgreSQL otherwise asks no password.
env: {POSTGRES_INITDB_ARGS: --auth-host=scram-sha-256}

# Each hour, restic copies a dump into this repository.
backup:
  repository: "s3:https://s3.example.org/blog/db"
  cron: "0 * * * *"
  keep: {last: 10, hourly: 24, daily: 30}
  drill: true   # restores the newest snapshot beside the server each week
  secrets: [RESTIC_PASSWORD, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY]
