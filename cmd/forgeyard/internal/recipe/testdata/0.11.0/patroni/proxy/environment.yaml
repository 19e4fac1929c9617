name: patroni/production
hosts: ["env=production", "eu"]
listen: private:5432
rollout: {absent: 1, watch: 0s}
