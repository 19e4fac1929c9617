# A copy of queue/live. After a change, repeat refill.sh, or keep the copy's data with:
#   forgeyard env set queue-trial.yaml && forgeyard env deploy queue/trial --wait

name: queue/trial

# The scripts change only environments with this mark. A copy needs no backup.
copy_of: queue/live

hosts: [env=production]

listen: "private:6380"
