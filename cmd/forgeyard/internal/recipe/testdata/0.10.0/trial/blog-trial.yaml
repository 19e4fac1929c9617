# A copy of blog/live. After a change, repeat refill.sh, or keep the copy's data with:
#   forgeyard env set blog-trial.yaml && forgeyard env deploy blog/trial --wait

name: blog/trial

# The scripts change only environments with this mark. A copy needs no backup.
copy_of: blog/live

hosts: ["web"]

# The name gets a certificate, so its DNS records must point at the hosts.
domains: ["trial.example.org"]

# Visitors need the password in secrets/blog-trial.password, with any user name.
access: {password_secret: SITE_PASSWORD}

# Workers and scheduled tasks may send mail or charge cards, and the copy has real customers' data. true turns them on.
background: false

uses:
  db: blog-db/trial
  redis: queue/trial
