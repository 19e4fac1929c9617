# Where HAProxy runs: on every host of the application, which reaches its own host's copy with
#
#   uses: {db: patroni/production}

name: patroni/production
hosts: [{{range $i, $l := .Labels}}{{if $i}}, {{end}}{{printf "%q" $l}}{{end}}]
listen: private:5432

# Deploy while one host is absent. There is no watch, because the application may be waiting for this deployment.
rollout: {absent: 1, watch: 0s}
