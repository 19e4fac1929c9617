# The fleet's hosts. After a change, run: forgeyard fleet apply
# To take a machine out, run: forgeyard fleet remove MACHINE
daemons: []
agents: []
# These run a second agent, as the user forgeyard-trusted. It alone gets stored secrets.
trusted_agents: []
deploy_hosts: []

# Flags of forgeyard agent, for all agents or by host. A file that you put into files/agent appears in /etc/forgeyard-agent.
# Only agents with --secrets-dir /etc/forgeyard-agent/secrets get files/agent/secrets.
agent_flags:
  all: [--slots, "2"]

# Flags of forgeyard host keep, such as [--log-size, 1GiB].
keeper_flags: []

# The TCP balancers that tell the hosts each visitor's address with the PROXY protocol.
# proxy_protocol: [10.0.0.2]

# The HTTP balancers whose X-Forwarded-* headers the hosts believe. Never list a TCP balancer.
# trusted_proxies: [10.0.0.2]

# How long a stopping host goes on serving, up to 10m. Set it if your balancer needs more than 15 s to remove a host.
# balancer_wait: 90s

# Where listen: private:PORT opens a port, for each of deploy_hosts that is not listed by a private IP address, such as
# {db.example.org: 10.0.0.31}. With the word local, only that machine and its containers reach the port.
# The word patroni stands for the address that the machine has in Patroni.
private_addresses: {}

# How long new certificates last, from 90 days to five years. fleet apply and fleet upgrade renew those past half of their life.
# certificate_days: 1826

# The agents that may use Docker, as MACHINE or MACHINE-trusted. Their jobs can become root on that machine.
docker_access: []
