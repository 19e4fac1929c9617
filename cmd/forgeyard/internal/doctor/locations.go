// This file infers from their addresses on which machines PostgreSQL and the artifact store run.

package doctor

import (
	"cmp"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/store"
)

// Locations says on which machines PostgreSQL and the artifact store run, as host names or IP addresses. An empty value is unknown.
type Locations struct {
	PostgresHosts []string // PostgresHosts lists the hosts to which the daemons connect.
	Primary       string
	Standbys      Standbys
	Store         string // the server of the artifact store's network share or bucket
}

// Standbys describes PostgreSQL's standby servers, and whether they are replicating.
type Standbys struct {
	Count     int      // Count includes the streaming standbys that the connection string does not name.
	Required  int      // Required is the number of standbys for which a commit waits.
	Streaming []string // Streaming lists the standbys in the connection string that follow the primary.
	Missing   []string // Missing lists the standbys in the connection string that do not follow the primary.
}

// setReplication fills in the standbys, and also the primary if it is still unknown. The callback maps
// a host name from the connection string to a machine.
func (l *Locations) setReplication(r store.Replication, machine func(host string) string) {
	l.Standbys = Standbys{Count: streamingStandbys(r), Required: r.Required}
	for _, s := range r.Servers {
		switch at := machine(s.Host); s.State {
		case store.ServerPrimary:
			l.Primary = cmp.Or(l.Primary, at)
		case store.ServerStreaming:
			l.Standbys.Streaming = append(l.Standbys.Streaming, at)
		default:
			l.Standbys.Missing = append(l.Standbys.Missing, at)
		}
	}
}

// hasServer reports whether PostgreSQL or the artifact store runs at the given address.
func (l Locations) hasServer(address string) bool {
	return address != "" && slices.Contains(l.servers(), address)
}

// postgresServers lists the locations of all PostgreSQL servers.
func (l Locations) postgresServers() []string { return append([]string{l.Primary}, l.PostgresHosts...) }

// servers lists the locations of PostgreSQL and the artifact store.
func (l Locations) servers() []string { return append(l.postgresServers(), l.Store) }

// amazonS3 is the location of a bucket without an endpoint.
const amazonS3 = "Amazon S3"

func addressOf(m fsm.Member) string {
	host, _, _ := net.SplitHostPort(string(m.Endpoint)) // The error is ignored, because a standalone daemon may have no endpoint.
	return host
}

func isLoopback(host string) bool {
	return strings.HasPrefix(host, "/") || host == "localhost" || net.ParseIP(host).IsLoopback()
}

// primaryAddress returns the address that the primary reports, or "" if the connection string locates it better.
func primaryAddress(reported string, replication store.Replication, addresses Addresses) string {
	// PostgreSQL reports a loopback address if it is reached through a pooler on its own machine.
	if isLoopback(reported) {
		return ""
	}
	// In a container, it reports an address that no machine has.
	if addresses.owners(reported) != 1 && len(serversIn(replication, store.ServerPrimary)) == 1 {
		return ""
	}
	return reported
}

func (e *Examiner) locate(db DatabaseFacts, replication store.Replication, addresses Addresses) Locations {
	v := e.host.Coordination.View()
	self, _ := v.Member(e.host.Self.Node)
	alone := len(v.Members) == 1
	machine := func(host string) string {
		switch {
		case !isLoopback(host):
			return host
		case alone:
			return membership.Name(self)
		}
		// A local address does not identify the machine if there are several daemons. Each may use its own local proxy, or all may share one machine.
		return ""
	}
	var l Locations
	for _, host := range e.host.Store.Hosts() {
		l.PostgresHosts = append(l.PostgresHosts, machine(host))
	}
	l.Primary = primaryAddress(db.Address, replication, addresses)
	l.setReplication(replication, machine)
	if dir := e.cfg.Settings.StoreDir; dir == "" {
		l.Store = machine(bucketServer(e.cfg.StoreURL))
	} else if mounts, err := os.ReadFile("/proc/self/mounts"); err == nil {
		server, local := fileServer(string(mounts), dir)
		l.Store = machine(server)
		// The artifact store is on a local disk. If there are other daemons, assume that they mount it from this machine.
		if local && (alone || e.cfg.Settings.Installed) {
			l.Store = membership.Name(self)
		}
	}
	return l
}

func bucketServer(storeURL string) string {
	bucket, err := url.Parse(storeURL)
	if err != nil || bucket.Scheme != "s3" {
		return ""
	}
	endpoint, err := url.Parse("//" + bucket.Query().Get("endpoint"))
	if err != nil {
		return ""
	}
	return cmp.Or(endpoint.Hostname(), amazonS3)
}

// fileServer looks up a directory in the mount table, and returns the NFS or SMB server that it is on, or reports that it
// is local. For other file systems the server is unknown.
func fileServer(mounts, dir string) (server string, local bool) {
	var source, point, kind string
	for line := range strings.Lines(mounts) {
		fields := strings.Fields(line)
		if len(fields) < 3 {
			continue
		}
		at := strings.TrimSuffix(strings.ReplaceAll(fields[1], `\040`, " "), "/") + "/"
		if strings.HasPrefix(dir+"/", at) && len(at) >= len(point) {
			source, point, kind = fields[0], at, fields[2]
		}
	}
	switch kind {
	case "nfs", "nfs4":
		server, _, _ = strings.Cut(source, ":/")
	case "cifs", "smb3":
		server, _, _ = strings.Cut(strings.TrimPrefix(source, "//"), "/")
	case "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "tmpfs", "overlay":
		local = true
	}
	return strings.Trim(server, "[]"), local
}

func effect(impact diagnosis.Impact, reason string) diagnosis.Effect {
	return diagnosis.Effect{Impact: impact, Reason: reason}
}

const unknownLocation = "its address does not show which machine it is on"

// postgresWithout predicts how the loss of machines affects PostgreSQL. isLost must return false for "".
func (l Locations) postgresWithout(isLost func(address string) bool) diagnosis.Effect {
	remaining := slices.DeleteFunc(slices.Clone(l.PostgresHosts), isLost)
	losesHost := len(remaining) < len(l.PostgresHosts)
	lostStandbys := len(l.Standbys.Streaming) - len(slices.DeleteFunc(slices.Clone(l.Standbys.Streaming), isLost))
	standbys := l.Standbys.Count - lostStandbys
	// Work out whether commits would block after a PostgreSQL failover. With two servers, the new primary
	// is normally configured to commit without a standby. With more, it may wait for one.
	promotionBlocks := len(l.Standbys.Missing)+lostStandbys > 0 && standbys-1 < l.Standbys.Required
	var missing string
	for _, host := range l.Standbys.Missing {
		missing += "; " + cmp.Or(host, "a standby") + " is not streaming"
		if sharesMachine := host == l.Primary || slices.Contains(l.Standbys.Streaming, host); !sharesMachine && len(remaining) > 1 {
			remaining = slices.DeleteFunc(remaining, func(other string) bool { return other == host })
		}
	}
	switch {
	case losesHost && len(remaining) == 0:
		return effect(diagnosis.ImpactDown, "the daemons reach it only on "+strings.Join(l.PostgresHosts, " and "))
	case isLost(l.Primary) && standbys == 0:
		return effect(diagnosis.ImpactDown, "it runs on "+l.Primary+", and has no standby"+missing)
	case isLost(l.Primary) && promotionBlocks:
		return effect(diagnosis.ImpactDown, "its primary runs on "+l.Primary+", and the next one would have no standby to confirm its commits"+missing)
	case lostStandbys > 0 && standbys < l.Standbys.Required:
		return effect(diagnosis.ImpactDown, "too few standbys would be left to confirm its commits"+missing)
	case isLost(l.Primary):
		return effect(diagnosis.ImpactDegraded, "its primary runs on "+l.Primary+", so the fleet waits until a standby is promoted")
	case losesHost:
		return effect(diagnosis.ImpactDegraded, "its remaining servers are "+strings.Join(remaining, ", "))
	}
	if at := cmp.Or(l.Primary, cmp.Or(remaining...)); at != "" {
		return effect(diagnosis.ImpactNone, "it runs on "+at)
	}
	return effect(diagnosis.ImpactUnknown, unknownLocation)
}

func (l Locations) storeWithout(isLost func(address string) bool) diagnosis.Effect {
	switch {
	case l.Store == "":
		return effect(diagnosis.ImpactUnknown, unknownLocation)
	case isLost(l.Store):
		return effect(diagnosis.ImpactDown, "it is on "+l.Store)
	}
	return effect(diagnosis.ImpactNone, "it is on "+l.Store)
}
