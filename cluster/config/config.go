// Package config defines, loads and validates the daemon's configuration, and tracks where each value came from.
//
// A setting's dotted path determines all its names: cluster.listen in the file, FORGEYARD_CLUSTER_LISTEN in the
// environment, and --cluster-listen as a flag.
package config

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/config/ron"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/fsm"
)

// Config is the whole configuration of a daemon.
type Config struct {
	Cluster   Cluster    `ron:"cluster"`
	Agents    Agents     `ron:"agents"`
	HTTP      HTTP       `ron:"http"`
	API       API        `ron:"api"`
	Console   Console    `ron:"console"`
	Admin     Admin      `ron:"admin"`
	Postgres  Postgres   `ron:"postgres"`
	CAS       CAS        `ron:"cas"`
	Retention Retention  `ron:"retention"`
	Source    Sources    `ron:"source"`
	Release   Release    `ron:"release"`
	Notify    Notify     `ron:"notify"`
	Deploy    Deploy     `ron:"deploy"`
	Secrets   Secrets    `ron:"secrets"`
	ACME      ACME       `ron:"acme"`
	Roles     []fsm.Role `ron:"roles" choices:"SchedulerLeader,ReleaseCoordinator,DeploymentCoordinator,MigrationCoordinator,SourceCoordinator" doc:"coordinated roles that this daemon can run"`
	DataDir   string     `ron:"data_dir" doc:"directory of identity/ and raft/"`
	Log       Log        `ron:"log"`
}

// Cluster configures this daemon's membership in the fleet.
type Cluster struct {
	Mode   Mode   `ron:"mode" choices:"Standalone,Distributed" doc:"Standalone (one process, no Raft) or Distributed"`
	Name   string `ron:"name" doc:"name of the cluster, used when it is created"`
	NodeID string `ron:"node_id" doc:"label of this node; the real id is minted once and kept in data_dir"`
	Listen string `ron:"listen" doc:"UDP address for other nodes; the same TCP port lets them notice a crash sooner"`
	// Advertise is the address at which other nodes reach this one, if it differs from Listen.
	Advertise string   `ron:"advertise" doc:"UDP address that other nodes use for this one; listen when empty"`
	Seeds     []string `ron:"seeds" doc:"UDP addresses of other nodes, for discovery only"`
	TLS       TLS      `ron:"tls"`
	Timers    Timers   `ron:"timers"`
	// EarlyElection elects a new leader as soon as the old leader's process dies. Enable
	// it on all nodes, because a majority must detect the death.
	EarlyElection bool `ron:"early_election" doc:"elect at once when a majority sees that the leader's process is gone, instead of waiting for the timers"`
	// Snapshots limits how far the Raft log grows between two snapshots.
	Snapshots Snapshots `ron:"snapshots"`
	Limits    Limits    `ron:"limits"`
}

// TLS holds references to this node's certificate files. Inline key material is refused.
type TLS struct {
	Cert SecretRef `ron:"cert" doc:"certificate: File(\"…\")"`
	Key  SecretRef `ron:"key" doc:"private key: File(\"…\")"`
	CA   SecretRef `ron:"ca" doc:"certificate of the cluster's authority: File(\"…\")"`
}

// Timers are the Raft timeouts. Multiplier scales all three at once. MaxRTT is the longest
// round trip between voters that the timeouts must allow for.
type Timers struct {
	Multiplier float64       `ron:"multiplier" doc:"scales all three timers at once, 0.2 to 20"`
	Heartbeat  time.Duration `ron:"heartbeat" doc:"how long a follower waits for the leader before it suspects it"`
	Election   time.Duration `ron:"election" doc:"how long a candidate waits for votes"`
	Lease      time.Duration `ron:"lease" doc:"how long a leader stays leader without contact with a majority; 0s means as long as heartbeat"`
	MaxRTT     time.Duration `ron:"max_rtt" doc:"slowest round trip between voters"`
}

// Scaled returns the three timers with the multiplier applied.
func (t Timers) Scaled() (heartbeat, election, lease time.Duration) {
	scale := func(d time.Duration) time.Duration { return time.Duration(float64(d) * t.Multiplier) }
	return scale(t.Heartbeat), scale(t.Election), scale(cmp.Or(t.Lease, t.Heartbeat))
}

// Snapshots sets when the Raft log is compacted. The first threshold that is reached triggers a snapshot.
type Snapshots struct {
	Entries int  `ron:"entries" doc:"log entries after which a snapshot is taken"`
	Bytes   Size `ron:"bytes" doc:"bytes of log entries after which a snapshot is taken"`
}

// Limits holds the limits on what the daemon accepts.
type Limits struct {
	Connections int  `ron:"connections" doc:"QUIC connections of the socket for nodes"`
	Agents      int  `ron:"agents" doc:"QUIC connections of the socket for agents"`
	Body        Size `ron:"body" doc:"largest HTTP request body"`
}

// Agents configures the listener to which agents connect.
type Agents struct {
	Listen    string `ron:"listen" doc:"UDP address for agents"`
	Advertise string `ron:"advertise" doc:"UDP address that agents use for this daemon; listen when empty"`
}

// HTTP configures the API's address. A non-loopback address requires api.tls, because submitting a run executes code.
type HTTP struct {
	Listen string `ron:"listen" doc:"TCP address of the API; loopback only, unless api.tls is set"`
}

// API configures how callers authenticate. With neither TLS nor token keys, any process on this machine may call the
// API over loopback.
type API struct {
	TLS     bool      `ron:"tls" doc:"serve TLS 1.3 with this node's certificate, and accept admin certificates of this cluster"`
	Cert    SecretRef `ron:"cert" doc:"certificate with host names for curl, Prometheus and browsers: File(\"…\")"`
	Key     SecretRef `ron:"key" doc:"its private key: File(\"…\")"`
	Tokens  Tokens    `ron:"tokens"`
	Hosts   []string  `ron:"hosts" doc:"names by which the API is reached, besides its addresses"`
	Metrics Audience  `ron:"metrics" choices:"Permission,Public" doc:"who reads /metrics: Permission (cluster.read) or Public"`

	PublicURL string `ron:"public_url" doc:"where forges and browsers reach the fleet, for webhooks and the links of commit statuses"`
	OIDC      OIDC   `ron:"oidc"`
}

// Tokens lists the keys whose signed tokens are accepted. Daemons hold public keys only.
type Tokens struct {
	Keys []string `ron:"keys" doc:"public keys of token signers: files, or directories of *.pub files"`
}

// Admin configures the local administration socket, which works without a quorum and without PostgreSQL.
type Admin struct {
	Socket string `ron:"socket" doc:"path of the administration socket, at most 100 bytes"`
}

// Postgres holds the three connection strings. Direct defaults to App.
type Postgres struct {
	Owner  DSN `ron:"owner" doc:"connection string of the owner role, for migrations"`
	App    DSN `ron:"app" doc:"connection string of the application role, may go through a pooler"`
	Direct DSN `ron:"direct" doc:"connection string of the application role without a pooler"`

	Connections int `ron:"connections" doc:"most connections that this daemon opens, from 12 to 25; fewer make it slower under load"`

	OnLoss OnLoss `ron:"on_loss" choices:"Refuse,Continue" doc:"when the database lacks acknowledged commits: Refuse it until an operator recovers, or Continue by itself"`
}

// OnLoss says what the fleet does if PostgreSQL has lost commits that it had acknowledged. Its values are Refuse and Continue.
type OnLoss string

// Continue makes the fleet recover a database that has lost commits without waiting for an operator. Finished jobs may then run again.
const Continue OnLoss = "Continue"

// UnmarshalText implements encoding.TextUnmarshaler.
func (o *OnLoss) UnmarshalText(b []byte) error {
	return oneOf((*string)(o), string(b), "Refuse", string(Continue))
}

// CAS configures the artifact store for sources, logs and artifacts, which all daemons share. Without it jobs still
// run, but only the tail of their output is kept.
type CAS struct {
	URL   string        `ron:"url" doc:"artifact store that all daemons share: file:///directory or s3://bucket/dir?endpoint=host:port"`
	Grace time.Duration `ron:"grace" doc:"how long bytes that nothing names are kept, at least 2h"`
	Every time.Duration `ron:"every" doc:"pause between two collections of them"`
}

// Retention sets how long rows are kept once the fleet no longer needs them.
type Retention struct {
	Runs   time.Duration `ron:"runs" doc:"how long a finished run is kept, with its logs and outputs"`
	Events time.Duration `ron:"events" doc:"how long events can be read again"`
	// Releases is how long releases are kept. The default, 0, keeps them forever, because a
	// release may be the only copy of what a team has shipped.
	Releases time.Duration `ron:"releases" doc:"how long a release is kept that no channel, environment or rollback needs; 0s keeps all"`
}

// Secrets configures the keys that encrypt stored secrets. Keys defaults to a fixed file, which need not exist. A fleet
// can therefore get its first key without changing its configuration.
type Secrets struct {
	Keys []SecretRef `ron:"keys" doc:"files with one key on each line, the same on every daemon; the first key encrypts"`
}

// Log says what is logged to standard error, and how.
type Log struct {
	Level  Level  `ron:"level" choices:"Debug,Info,Warn,Error" doc:"Debug, Info, Warn or Error"`
	Format Format `ron:"format" choices:"Text,Json" doc:"Text or Json"`
}

// Default returns the default configuration. It omits the paths of the TLS files and of the admin socket, which Load derives from data_dir.
func Default() Config {
	return Config{
		Cluster: Cluster{
			Mode: Standalone, Name: "forgeyard", Listen: "127.0.0.1:7443",
			Timers: Timers{
				Multiplier: 1, Heartbeat: 500 * time.Millisecond, Election: 500 * time.Millisecond,
				MaxRTT: 20 * time.Millisecond,
			},
			EarlyElection: true,
			Snapshots:     Snapshots{Entries: 1024, Bytes: 2 << 20},
			Limits:        Limits{Connections: 256, Agents: 4096, Body: 1 << 20},
		},
		Agents:    Agents{Listen: "127.0.0.1:7444"},
		HTTP:      HTTP{Listen: "127.0.0.1:7480"},
		Postgres:  Postgres{OnLoss: "Refuse", Connections: MaxConnections},
		API:       API{Metrics: "Permission"},
		Roles:     fsm.BuiltinRoles(),
		CAS:       CAS{Grace: 24 * time.Hour, Every: 6 * time.Hour},
		Retention: Retention{Runs: 30 * 24 * time.Hour, Events: 3 * 24 * time.Hour},
		Deploy:    defaultDeploy(),
		DataDir:   "/var/lib/forgeyard",
		Log:       Log{Level: "Info", Format: "Text"},
	}
}

// derive fills in the settings whose defaults depend on other settings.
func (c *Config) derive() {
	c.DataDir, c.Admin.Socket = userinput.Path(c.DataDir), userinput.Path(c.Admin.Socket)
	for i, path := range c.API.Tokens.Keys {
		c.API.Tokens.Keys[i] = userinput.Path(path)
	}
	if dir, ok := strings.CutPrefix(c.CAS.URL, "file://~/"); ok {
		c.CAS.URL = "file://" + userinput.Path("~/"+dir)
	}
	identity := filepath.Join(c.DataDir, "identity")
	for ref, name := range map[*SecretRef]string{
		&c.Cluster.TLS.Cert: "node.crt", &c.Cluster.TLS.Key: "node.key", &c.Cluster.TLS.CA: "ca.crt",
	} {
		if ref.IsZero() {
			*ref = SecretRef{Source: FromFile, Name: filepath.Join(identity, name)}
		}
	}
	if len(c.Secrets.Keys) == 0 {
		c.Secrets.Keys = []SecretRef{{Source: FromFile, Name: filepath.Join(identity, "secret.keys")}}
	}
	if c.Cluster.Advertise == "" {
		c.Cluster.Advertise = c.Cluster.Listen
	}
	if c.Agents.Advertise == "" {
		c.Agents.Advertise = c.Agents.Listen
	}
	if c.Admin.Socket == "" {
		c.Admin.Socket = filepath.Join(c.DataDir, "admin.sock")
	}
	if c.Postgres.Direct.IsZero() {
		c.Postgres.Direct = c.Postgres.App
	}
}

// Mode says whether the daemon runs alone or as a member of a Raft cluster.
type Mode uint8

// These are the coordination modes. Standalone coordinates inside one process, and Distributed uses Raft.
const (
	Standalone  Mode = 1
	Distributed Mode = 2
)

func (m Mode) String() string {
	switch m {
	case Standalone:
		return "Standalone"
	case Distributed:
		return "Distributed"
	}
	return fmt.Sprintf("Mode(%d)", uint8(m))
}

// MarshalText implements encoding.TextMarshaler.
func (m Mode) MarshalText() ([]byte, error) { return []byte(m.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (m *Mode) UnmarshalText(b []byte) error {
	for _, v := range []Mode{Standalone, Distributed} {
		if v.String() == string(b) {
			*m = v
			return nil
		}
	}
	return fmt.Errorf("unknown mode %q", b)
}

// Level is a log level's name: Debug, Info, Warn or Error.
type Level string

// UnmarshalText implements encoding.TextUnmarshaler.
func (l *Level) UnmarshalText(b []byte) error {
	return oneOf((*string)(l), string(b), "Debug", "Info", "Warn", "Error")
}

// Audience says who may read something: only callers with the required permission (Permission), or everyone (Public).
type Audience string

// Everyone is the Audience that includes all callers, whatever their permissions.
const Everyone Audience = "Public"

// UnmarshalText implements encoding.TextUnmarshaler.
func (a *Audience) UnmarshalText(b []byte) error {
	return oneOf((*string)(a), string(b), "Permission", string(Everyone))
}

// Format is a log format's name: Text or Json.
type Format string

// UnmarshalText implements encoding.TextUnmarshaler.
func (f *Format) UnmarshalText(b []byte) error {
	return oneOf((*string)(f), string(b), "Text", "Json")
}

func oneOf(dst *string, got string, names ...string) error {
	for _, n := range names {
		if n == got {
			*dst = got
			return nil
		}
	}
	return fmt.Errorf("unknown value %q", got)
}

// Size is a number of bytes, written "64MiB", "512KiB", "1GiB" or "4096".
type Size int64

var sizeUnits = []struct {
	suffix string
	bytes  int64
}{{"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}, {"GB", 1e9}, {"MB", 1e6}, {"kB", 1e3}, {"B", 1}}

func (s Size) String() string {
	for _, u := range sizeUnits[:3] {
		if s != 0 && int64(s)%u.bytes == 0 {
			return fmt.Sprintf("%d%s", int64(s)/u.bytes, u.suffix)
		}
	}
	return fmt.Sprintf("%dB", int64(s))
}

// UnmarshalRON reads the text form; a bare number is bytes.
func (s *Size) UnmarshalRON(v ron.Value) error {
	n, ok := parseSize(v.Text)
	if !ok || v.Kind != ron.String && v.Kind != ron.Number {
		return v.Errorf("a size must be written like \"64MiB\", \"512KiB\" or \"4096B\"")
	}
	*s = n
	return nil
}
