# Where Redis runs. After a change, repeat install.sh.

name: queue/live

# It runs on one of the hosts with these labels, and stays there.
hosts: [env=production]

# Only the fleet's own machines and their containers reach this port.
listen: private:6379

# Redis has no backup. To add one, fill in these lines, and run install.sh with a file that has the three secrets.
# backup:
#   repository: "s3:https://s3.example.org/backups/redis"
#   cron: "20 * * * *"
#   keep: {last: 10, hourly: 24, daily: 30}
#   secrets: [RESTIC_PASSWORD, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY]
