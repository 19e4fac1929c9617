// Package setup implements `forgeyard init`, and the initial setup for `forgeyard standalone`. It prepares the database and writes the fleet folder,
// which holds fleet.yaml and the files generated from it for each machine. Running the setup again keeps all existing keys, passwords and settings.
package setup

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/access/token"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
	"github.com/forgeyard/forgeyard/transport/pki"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

var (
	errDatabase = &cluster.Error{
		Kind: cluster.StorageFailure, Code: "FY-INIT-001", Message: "the database could not be prepared",
		Hint: "the user of --postgres needs CREATEROLE and CREATEDB; or add --print-sql and give the statements to a DBA",
	}
	errRoleExists = &cluster.Error{
		Kind: cluster.MembershipConflict, Code: "FY-INIT-002", Message: "a PostgreSQL role exists already, and its password is left as it is",
		Hint: "give both roles' URLs with --postgres-owner and --postgres-app",
	}
	errInUse = &cluster.Error{
		Kind: cluster.MembershipConflict, Code: "FY-INIT-003", Message: "the database is in use; nothing in it was changed",
		Hint: "to turn a standalone daemon into a cluster, stop it and add --adopt; for another cluster, choose another --database",
	}
)

// Init holds the options of forgeyard init.
type Init struct {
	Fleet
	Name      string
	Database  Database
	CAS       string
	ACMEEmail string // the email address for the ACME account; empty for no account
	Binary    string // the Linux binary for the hosts
	Adopt     bool   // take over the database of a standalone daemon

	ACMEDirectory string // defaults to LetsEncrypt
	Console       string // Console is the public name of the console, or empty.
	// Amend adds the ACME account, the chat webhook and the heartbeat URL to existing settings that lack them, and sets the console's name.
	Amend bool

	// These URLs are secrets, so they are stored in separate files, to which the settings refer.
	ChatURL, HeartbeatURL string
}

// settingsPage is the data passed to the settings templates.
type settingsPage struct {
	Init
	NewFleet bool // NewFleet is set if the fleet has no releases yet, which makes it safe to enable the default retention policy.
}

// Result describes the fleet folder that Init.Write has written.
type Result struct {
	Cluster     fsm.ClusterID `json:"cluster_id"`
	Dir         string        `json:"dir"`
	Hosts       []string      `json:"hosts"`
	Agents      []string      `json:"agents"`
	DeployHosts []string      `json:"deploy_hosts,omitempty"`
	Voters      int           `json:"voters"`
	// Waiting lists the hosts that have not joined the cluster yet. Their join tickets are valid for a day.
	Waiting  []string `json:"waiting"`
	Warnings []string `json:"warnings"`
}

// maxVoters is the maximum number of Raft voters. More would cost more than they help, so any further daemons remain learners.
const maxVoters = 5

// Voters returns the largest odd number of voters that the hosts and maxVoters allow. One more would tolerate no
// additional failure.
func (f Fleet) Voters() int { return min(maxVoters, (len(f.Hosts)-1)/2*2+1) }

// Write prepares the database and writes the fleet folder, f.Dir.
func (f Init) Write(ctx context.Context) (Result, error) {
	if err := refuseHalfRestored(f.Dir); err != nil {
		return Result{}, err
	}
	if err := convertReleased(f.Dir); err != nil {
		return Result{}, errFolder.Wrap(err, "the fleet folder %s cannot be converted from the layout of an earlier Forgeyard version", f.Dir)
	}
	db, err := f.Database.prepare(ctx, f.Dir)
	if err != nil {
		return Result{}, err
	}
	defer db.close(ctx)
	ca, err := authority(ctx, f.Dir, db, f.Adopt)
	if err != nil {
		return Result{}, err
	}
	first, err := f.Tickets().founder(ctx, db, f.Adopt)
	if err != nil {
		return Result{}, err
	}
	if err := db.open(ctx, ca.Cluster()); err != nil {
		return Result{}, err
	}
	again := exists(settingsFile(f.Dir))
	if f.Fleet, err = f.WriteFiles(ca, !first.Adopt && !exists(filepath.Join(f.Dir, "hosts"))); err != nil {
		return Result{}, err
	}
	r := Result{
		Cluster: ca.Cluster(), Dir: f.Dir, Hosts: f.Hosts, Agents: append([]string{}, f.Agents...), DeployHosts: f.DeployHosts,
		Voters: f.Voters(), Warnings: f.warnings(ctx, db, again),
	}
	r.Waiting, err = f.Tickets().writeTickets(ctx, db, first)
	return r, err
}

// WriteFiles writes the fleet folder's files. Unlike Write, it does not access the database.
func (f Init) WriteFiles(ca *pki.Authority, newFleet bool) (Fleet, error) {
	again := exists(settingsFile(f.Dir))
	if err := errors.Join(f.writeOperator(ca, newFleet), f.Add()); err != nil {
		return Fleet{}, err
	}
	// Create the encryption keys for secrets only in a new fleet folder. For an existing fleet, `fleet
	// apply` creates them, because it can consult the daemons first.
	if !again {
		if err := f.SecretKeys().Enable(); err != nil {
			return Fleet{}, err
		}
	}
	if err := f.readDescription(); err != nil {
		return Fleet{}, err
	}
	return f.Fleet, f.HostFiles().writeHosts()
}

// FewDaemonsWarning is the warning for a fleet with fewer than three voters.
const FewDaemonsWarning = "with fewer than three daemons the fleet does not survive the loss of one"

func (f Init) warnings(ctx context.Context, db *database, again bool) []string {
	w := append([]string{}, f.AddressNotes()...)
	w = append(w, f.ConnectionNotes(ctx)...)
	if f.Voters() < 3 {
		w = append(w, FewDaemonsWarning)
	}
	settings, _ := textfile.Read(settingsFile(f.Dir))
	if !strings.Contains(string(settings), f.CAS) {
		w = append(w, "--cas is ignored, because settings.ron exists; change cas.url there")
	}
	if !strings.Contains(string(settings), f.ACMEEmail) {
		w = append(w, "--acme-email is ignored, because settings.ron exists; set acme there")
	}
	if f.Console != "" && !f.Amend && !strings.Contains(string(settings), f.consoleField()) {
		w = append(w, "--console is ignored, because settings.ron exists; set console.name there")
	}
	for _, name := range slices.Sorted(maps.Keys(f.urlFiles())) {
		if have, _ := os.ReadFile(filepath.Join(f.Dir, "files", "daemon", name)); strings.TrimSpace(string(have)) != f.urlFiles()[name] {
			w = append(w, "--"+strings.ReplaceAll(name, ".", "-")+" is ignored, because settings.ron exists; set notify there")
		}
	}
	if f.CAS == "" && !again {
		w = append(w, "without --cas, sources and outputs are refused and only the tail of a log is kept")
	}
	daemonsElsewhere := func() bool { return !isLocal(f.Hosts[0]) && (len(f.Hosts) > 1 || !IsThisMachine(ctx, f.Hosts[0])) }
	if isLocal(db.conn.Config().Host) && daemonsElsewhere() {
		w = append(w, "the database URL names this machine; unless PostgreSQL runs beside the only daemon, "+
			"correct it in postgres/owner.url and postgres/app.url")
	}
	return w
}

func pkiDir(dir string) string { return filepath.Join(dir, "pki") }

// authority loads or creates the cluster's CA. If the database already belongs to a cluster, that cluster's ID is used.
func authority(ctx context.Context, dir string, db *database, adopt bool) (*pki.Authority, error) {
	claimed, err := db.claimedBy(ctx)
	if err != nil {
		return nil, err
	}
	if exists(filepath.Join(pkiDir(dir), pki.CAFile)) {
		return pki.LoadAuthority(pkiDir(dir))
	}
	if !claimed.IsZero() && !adopt {
		return nil, errInUse.Because("the database belongs to cluster %s, whose certificate authority is not in %s", claimed, pkiDir(dir))
	}
	return pki.NewAuthority(pkiDir(dir), pki.AuthorityOptions{Cluster: claimed})
}

// writeOperator writes the operator's own files: an admin certificate, a signing key, a token, the settings and the binary.
func (f Init) writeOperator(ca *pki.Authority, newFleet bool) error {
	admin := pki.Subject{Cluster: ca.Cluster(), Kind: pki.KindAdmin, ID: "admin"}
	if _, err := certificate(ca, f.Dir, filepath.Join(f.Dir, "admin"), admin, adminDays); err != nil {
		return err
	}
	keyFile := filepath.Join(f.Dir, "token", token.PrivateFile)
	if !exists(keyFile) {
		if _, err := token.Generate(filepath.Dir(keyFile)); err != nil {
			return err
		}
	}
	signer, err := token.ReadSigner(keyFile)
	if err != nil {
		return err
	}
	request := token.Request{
		Subject: "ci", Permissions: []access.Permission{access.RunSubmit, access.RunRead}, TTLSeconds: int64(token.MaxLifetime / time.Second),
	}
	text, err := signer.Sign(request.Claims(ca.Cluster(), time.Now()))
	if err != nil {
		return err
	}
	if !exists(f.HostFiles().Image()) {
		binary, err := os.ReadFile(f.Binary)
		if err != nil {
			return err
		}
		if err := replace(f.HostFiles().Image(), binary, 0o700); err != nil {
			return err
		}
	}
	return errors.Join(
		replace(filepath.Join(f.Dir, "ci.token"), []byte(text+"\n"), 0o600),
		f.writeSettings(newFleet),
		create(filepath.Join(f.Dir, "files", "daemon", "environment"), render("environment", page{})),
		create(filepath.Join(f.Dir, ".gitignore"), []byte("# Keys and passwords: keep them out of version control.\n*\n")),
	)
}

// urlFiles returns the chat and heartbeat URLs that were given to `forgeyard init`. The key is the
// name of the file in files/daemon where the URL is stored.
func (f Init) urlFiles() map[string]string {
	files := map[string]string{"chat.url": f.ChatURL, "heartbeat.url": f.HeartbeatURL}
	maps.DeleteFunc(files, func(_, url string) bool { return url == "" })
	return files
}

// writeSettings writes settings.ron and the files that it refers to. It does nothing if settings.ron already exists.
func (f Init) writeSettings(newFleet bool) error {
	switch again := exists(settingsFile(f.Dir)); {
	case again && f.Amend:
		return f.amendSettings()
	case again:
		return nil
	}
	for name, url := range f.urlFiles() {
		if err := replace(filepath.Join(f.Dir, "files", "daemon", name), []byte(url+"\n"), 0o600); err != nil {
			return err
		}
	}
	return create(settingsFile(f.Dir), render("settings.ron", settingsPage{Init: f, NewFleet: newFleet}))
}

// certificate makes sure that the output directory holds KIND.crt, KIND.key and ca.crt, and returns the certificate's subject.
func certificate(ca *pki.Authority, dir, out string, subject pki.Subject, days int) (pki.Subject, error) {
	name := string(subject.Kind)
	cert, key, bundle := filepath.Join(out, name+".crt"), filepath.Join(out, name+".key"), filepath.Join(out, pki.CAFile)
	if err := issueMissing(ca, dir, out, subject, Fleet{}.Certificates().validity("", days)); err != nil {
		return subject, err
	}
	if err := create(bundle, ca.BundlePEM()); err != nil {
		return subject, err
	}
	id, err := pki.Load(cert, key, bundle)
	if err != nil {
		return subject, err
	}
	return id.Subject(), nil
}

// issueMissing issues a certificate, and writes KIND.crt and KIND.key to the directory "out". It does nothing if the certificate already exists.
func issueMissing(ca *pki.Authority, dir, out string, subject pki.Subject, life pki.Validity) error {
	if exists(filepath.Join(out, string(subject.Kind)+".crt")) {
		return nil
	}
	issued, err := ca.Issue(subject, life)
	if err != nil {
		return err
	}
	if _, _, err := issued.Write(out, string(subject.Kind)); err != nil {
		return err
	}
	return issued.Record(pkiDir(dir))
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// create writes a private file unless it exists.
func create(path string, content []byte) error {
	if exists(path) {
		return nil
	}
	return replace(path, content, 0o600)
}

// replace writes a file atomically.
func replace(path string, content []byte, mode fs.FileMode) error {
	if have, err := os.ReadFile(path); err == nil && bytes.Equal(have, content) {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(path, content, mode)
}
