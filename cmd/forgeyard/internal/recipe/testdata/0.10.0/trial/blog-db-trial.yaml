# A copy of blog-db/live. After a change, repeat refill.sh, or keep the copy's data with:
#   forgeyard env set blog-db-trial.yaml && forgeyard env deploy blog-db/trial --wait

name: blog-db/trial

# The scripts change only environments with this mark. A copy needs no backup.
copy_of: blog-db/live

hosts: ["data"]

listen: "private:5443"

env:
  "POSTGRES_INITDB_ARGS": "--auth-host=scram-sha-256"
