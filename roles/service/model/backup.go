// This file defines the two halves of a backup's configuration: where an environment's backups are stored, and how a
// service makes its files safe to copy.

package model

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// Backup says where and when an environment is backed up. It is not part of a revision, so a change takes effect
// immediately and a rollback does not undo it.
type Backup struct {
	Repository string `json:"repository"`     // in restic's syntax, such as s3:https://s3.example.org/backups/db
	Cron       string `json:"cron,omitempty"` // defaults to DefaultBackupCron
	Zone       string `json:"zone,omitempty"` // the time zone of Cron; defaults to UTC
	Keep       Keep   `json:"keep,omitzero"`
	// Secrets names the secrets that are passed to restic as environment variables. A prefix BACKUP_ is removed from
	// the variable's name.
	Secrets []string `json:"secrets"`
	// Timeout limits the duration of a backup, and of each step of a restore or of a move to another host. It defaults
	// to DefaultBackupTimeout.
	Timeout Duration `json:"timeout,omitempty"`
	// Drill restores the newest snapshot beside the live service each week, if the service has a load command or
	// SQLite. It defaults to true.
	Drill *bool `json:"drill,omitempty"`
}

// Drills reports whether drills by schedule are turned on. The Backup may be nil.
func (b *Backup) Drills() bool { return b != nil && (b.Drill == nil || *b.Drill) }

// NamesDrills reports whether the settings turn drills on explicitly. The Backup may be nil.
func (b *Backup) NamesDrills() bool { return b.Drills() && b.Drill != nil }

// Keep says how many snapshots are kept, like restic's options --keep-last, --keep-hourly and so on. The zero value
// keeps all of them.
type Keep struct {
	Last    int `json:"last,omitempty"`
	Hourly  int `json:"hourly,omitempty"`
	Daily   int `json:"daily,omitempty"`
	Weekly  int `json:"weekly,omitempty"`
	Monthly int `json:"monthly,omitempty"`
	Yearly  int `json:"yearly,omitempty"`
}

// BackupSteps is the `backup` section of service.yaml.
type BackupSteps struct {
	// Dump is a command that writes a consistent copy of the data into one of Volumes. It runs in the same way as the
	// service's scheduled tasks.
	Dump []string `json:"dump,omitempty"`
	// Load is a command that imports the output of Dump into a newly started server, before the server's port is
	// opened.
	Load []string `json:"load,omitempty"`
	// Volumes lists the volumes to copy. If it is empty, all volumes and the data folder are copied.
	Volumes []string `json:"volumes,omitempty"`
	// Stop stops the service while the backup copies its files.
	Stop bool `json:"stop,omitempty"`

	// Kind selects Forgeyard's own commands for a database, in place of Dump, Load and Volumes. `backup: postgres` is
	// short for `backup: {kind: postgres}`.
	Kind BackupKind `json:"kind,omitempty"`
	// SizeVaries accepts a snapshot that is much smaller than the one before it, as that of a queue may be.
	SizeVaries bool `json:"size_varies,omitempty"`
	// Continuous stores the changes of the files between two backups. It defaults to true.
	Continuous *bool `json:"continuous,omitempty"`
	// Check is a command that a drill runs on the restored data, after Load. The drill fails unless it exits with 0.
	Check []string `json:"check,omitempty"`
}

// BackupKind names a database whose dump, load and check commands are part of Forgeyard.
type BackupKind string

// These are the kinds of backup.
const (
	BackupPostgres BackupKind = "postgres"
	BackupRedis    BackupKind = "redis"
)

// DumpsVolume is the volume that holds the dump of a BackupKind. RedisVolume is the one in which Redis has its socket, redis.sock.
const DumpsVolume, RedisVolume = "dumps", "data"

// Dumps reports whether a backup runs a dump command.
func (b BackupSteps) Dumps() bool { return b.Kind != "" || len(b.Dump) > 0 }

// Loads reports whether a restore runs a load command.
func (b BackupSteps) Loads() bool { return b.Kind != "" || len(b.Load) > 0 }

// Copies returns the volumes that a backup copies, or nil if it copies all of them and the data folder.
func (b BackupSteps) Copies() []string {
	if b.Kind != "" {
		return []string{DumpsVolume}
	}
	return b.Volumes
}

// MayShrink reports whether a snapshot may be much smaller than the one before it.
func (b BackupSteps) MayShrink() bool { return b.SizeVaries || b.Kind == BackupRedis }

// These are the defaults of a Backup.
const (
	DefaultBackupCron    = "0 3 * * *"
	DefaultBackupTimeout = 6 * time.Hour
)

// These tasks exist in every environment that has a backup. A service's own tasks cannot have such names.
const (
	BackupTask      = "@backup"
	BackupCheckTask = "@backup-check" // frees the space of deleted snapshots, and checks the repository
	BackupInitTask  = "@backup-init"  // creates the repository, and runs only on request
	// BackupAcceptTask resumes the deletion of old backups. Deletion is suspended when a check fails, or
	// when a backup is much smaller than the earlier ones. The task runs only on request.
	BackupAcceptTask = "@backup-accept"
	// BackupDrillTask restores the newest snapshot beside the live service. It ends as missed if it was skipped.
	BackupDrillTask = "@backup-drill"
)

// IsBackupTask reports whether a task is one of those that run restic.
func IsBackupTask(name string) bool { return strings.HasPrefix(name, "@") }

// TimeLimit returns Timeout or its default.
func (b Backup) TimeLimit() time.Duration {
	return cmp.Or(time.Duration(b.Timeout), DefaultBackupTimeout)
}

// Tasks returns the built-in backup tasks, keyed by name.
func (b Backup) Tasks() map[string]Task {
	const checkCron, initTimeout = "37 4 * * 0", 5 * time.Minute
	limit := Duration(b.TimeLimit())
	return map[string]Task{
		BackupTask:       {Cron: cmp.Or(b.Cron, DefaultBackupCron), Zone: b.Zone, Timeout: limit},
		BackupCheckTask:  {Cron: checkCron, Zone: b.Zone, Timeout: limit},
		BackupInitTask:   {Timeout: Duration(initTimeout)},
		BackupAcceptTask: {},
		BackupDrillTask:  {Timeout: limit},
	}
}

// ResticVariable returns the name of the environment variable that passes a secret to restic. It strips the prefix
// BACKUP_, which lets a service and its backup use different values for a variable such as AWS_ACCESS_KEY_ID.
func ResticVariable(secret string) string { return strings.TrimPrefix(secret, "BACKUP_") }

var (
	// resticVariables matches the variables that may be passed to restic. It excludes those that would make restic run
	// a command or read a file on the host.
	resticVariables = regexp.MustCompile(`^(RESTIC_(PASSWORD|REST_USERNAME|REST_PASSWORD)|` +
		`AWS_(ACCESS_KEY_ID|SECRET_ACCESS_KEY|SESSION_TOKEN|(DEFAULT_)?REGION)|` +
		`B2_ACCOUNT_(ID|KEY)|AZURE_(ACCOUNT_(NAME|KEY|SAS)|ENDPOINT_SUFFIX)|(OS|ST)_[A-Z_]{1,40})$`)
	repositoryPattern = lazyregexp.New(`^(s3|rest|b2|azure|swift):[[:graph:]]{1,500}$`)
	// loginInAddress matches credentials in a repository's address. It also finds a password that contains a slash,
	// which a URL parser would treat as a path.
	loginInAddress = regexp.MustCompile(`^((?:s3|rest):(?:https?:)?(?://)?)(?:[^/@]*:[^/].*|[^/@]*:/[^/].*|[^/]*)@`)
	// bucketAsServer matches the form s3://BUCKET that other tools use. restic would treat the bucket's name as a
	// server.
	bucketAsServer = regexp.MustCompile(`^s3://[^./:]+(/|$)`)
	placeholder    = regexp.MustCompile(`\$[{(A-Za-z_]|\{\{|[<>]`)
)

// ShownRepository returns the repository's address with any credentials masked. Forgeyard releases before 0.7.0 did not always reject
// an address that contained them.
func (b Backup) ShownRepository() string {
	return loginInAddress.ReplaceAllString(b.Repository, "${1}***@")
}

func (b Backup) check() error {
	const example = "s3:https://s3.example.org/backups/shop"
	kind, _, hasKind := strings.Cut(b.Repository, ":")
	switch {
	case b.Repository == "":
		return errors.New("repository: give the address of a restic repository, like " + example)
	case strings.HasPrefix(b.Repository, "https:"), strings.HasPrefix(b.Repository, "http:"):
		return errors.New("repository: begin the address with its kind of storage, like " + example)
	case !hasKind || kind == "local":
		return errors.New("repository: backups in a local folder would be lost with the host, and no other environment could read them; " +
			"use a bucket or restic's rest-server, like " + example)
	case !repositoryPattern.MatchString(b.Repository):
		return fmt.Errorf("repository: %.20q must be a repository kind (s3, rest, b2, azure or swift), followed by an address; write it like %s", kind, example)
	case placeholder.MatchString(b.ShownRepository()):
		return errors.New("repository: variables and placeholders are not expanded; write the address out, like " + example)
	case bucketAsServer.MatchString(b.Repository):
		return errors.New("repository: restic needs the server before the bucket, and s3://BUCKET names no server; write it like " + example)
	case loginInAddress.MatchString(b.Repository):
		return errors.New("repository: everybody who may read the environment would see the password in this address; " +
			"use the secrets RESTIC_REST_USERNAME and RESTIC_REST_PASSWORD")
	case min(b.Keep.Last, b.Keep.Hourly, b.Keep.Daily, b.Keep.Weekly, b.Keep.Monthly, b.Keep.Yearly) < 0:
		return errors.New("keep: each number must be 0 or more")
	}
	var variables []string
	for i, name := range b.Secrets {
		variable := ResticVariable(name)
		// The error does not quote the name, because the user may have pasted the secret's value in its place.
		if !resticVariables.MatchString(variable) {
			return fmt.Errorf("secrets[%d]: give the name of one of restic's credentials, such as RESTIC_PASSWORD or AWS_ACCESS_KEY_ID", i)
		}
		if slices.Contains(variables, variable) {
			return fmt.Errorf("secrets[%d]: restic would get the variable %s twice, because an earlier secret also sets it", i, variable)
		}
		variables = append(variables, variable)
	}
	if !slices.Contains(variables, "RESTIC_PASSWORD") {
		return errors.New("secrets: add RESTIC_PASSWORD, which encrypts the backups")
	}
	if _, err := b.Tasks()[BackupTask].Next(time.Now()); err != nil {
		return err
	}
	return within("timeout", b.Timeout, 24*time.Hour)
}

func (s Settings) checkBackup() error {
	switch {
	case s.Backup == nil:
		return nil
	case s.HomeIsOff():
		return errors.New("home: an environment with a backup must keep its data on one host; remove home: false")
	}
	if err := s.Backup.check(); err != nil {
		return fmt.Errorf("backup.%w", err)
	}
	return nil
}

func (s Service) checkBackupSteps() error {
	b := s.Backup
	if b.Kind != "" {
		return s.checkBackupKind()
	}
	for i, name := range b.Volumes {
		if _, known := s.Volumes[name]; !known {
			return fmt.Errorf("backup.volumes[%d]: the service has no volume %.40q; give a name listed under `volumes`, not a path", i, name)
		}
	}
	switch protocol, _ := s.web(); {
	case len(b.Dump) > 0 && b.Stop:
		return errors.New("backup.stop: a dump needs the running service; remove either dump or stop")
	case len(b.Load) > 0 && len(b.Dump) == 0:
		return errors.New("backup.load: there is no dump to load; add backup.dump")
	case len(b.Volumes) == 0 && len(b.Dump) > 0 && (len(b.Load) > 0 || protocol == ProtocolTCP):
		return errors.New("backup.dump: name the volume that the dump writes to, like volumes: [dumps], so that the running server's files are left out")
	case len(b.Dump) > 0 && len(b.Load) == 0 && protocol == ProtocolTCP && slices.ContainsFunc(s.VolumeNames(), b.leavesOut):
		return errors.New("backup.dump: a restore would start the server on empty volumes; add backup.load, the command that reads the dump, " +
			"or list all volumes if the server reads the dump when it starts")
	case b.Stop && !s.HasProcess():
		return errors.New("backup.stop: the service has no process to stop")
	}
	return nil
}

func (s Service) checkBackupKind() error {
	switch b := s.Backup; {
	case b.Kind != BackupPostgres && b.Kind != BackupRedis:
		return fmt.Errorf("backup.kind: %.40q is neither postgres nor redis; for another server, write backup: {dump: COMMAND, load: COMMAND, volumes: [NAME]}",
			b.Kind)
	case len(b.Dump)+len(b.Load)+len(b.Volumes) > 0 || b.Stop:
		return fmt.Errorf("backup.kind: %s stands for dump, load and volumes, and excludes stop; remove either kind or those fields", b.Kind)
	case b.Kind == BackupPostgres && !b.isContinuous():
		return errors.New("backup.continuous: only the journal of files can be turned off; remove this line")
	case s.Volumes[DumpsVolume] == "":
		return fmt.Errorf("backup.kind: the dump of %s needs a volume of its own; add dumps: /dumps to volumes", b.Kind)
	case b.Kind == BackupRedis && s.Volumes[RedisVolume] == "":
		return errors.New("backup.kind: the dump reaches Redis through the socket redis.sock in the volume data; add data: /data to volumes")
	case b.Kind == BackupPostgres && len(s.Volumes) < 2:
		return errors.New("backup.kind: the dump reaches PostgreSQL through its socket; add socket: /var/run/postgresql to volumes, and a volume for its data")
	}
	return nil
}

func (b BackupSteps) leavesOut(volume string) bool { return !slices.Contains(b.Volumes, volume) }

// CheckBackupFits returns an error if the service cannot be backed up as the environment's settings require. The error
// begins with the field's path.
func (s Service) CheckBackupFits(settings Settings) error {
	if settings.Backup == nil {
		return nil
	}
	if err := s.CheckSecretsApart(settings); err != nil {
		return err
	}
	return s.CheckCopyIsSafe()
}

// CheckSecretsApart returns an error if the service asks for a secret that the environment's backup uses. settings.Backup must not be nil.
func (s Service) CheckSecretsApart(settings Settings) error {
	var shared, renamed []string
	for _, name := range s.Secrets {
		if slices.Contains(settings.Backup.Secrets, name) {
			shared = append(shared, name)
			renamed = append(renamed, "BACKUP_"+ResticVariable(name))
		}
	}
	if len(shared) > 0 {
		return fmt.Errorf("secrets[%d]: the secrets of the backup of %[3]s must not reach the service: %[2]s; "+
			"under backup.secrets in the environment's file, write %[4]s instead, and store the backup's keys again: "+
			"forgeyard env backup %[3]s --secrets FILE",
			slices.Index(s.Secrets, shared[0]), strings.Join(shared, ", "), settings.Name,
			strings.Join(renamed, ", "))
	}
	return nil
}

// CheckCopyIsSafe returns an error for a tcp service that sets neither backup.dump nor backup.stop.
// The files of such a service cannot be backed up safely while it runs.
func (s Service) CheckCopyIsSafe() error {
	if protocol, _ := s.web(); protocol == ProtocolTCP && !s.Backup.Dumps() && !s.Backup.Stop {
		return errors.New("protocol: copying the files of a running tcp service does not give a consistent backup; " +
			"add backup: postgres, backup: redis, backup: {dump: COMMAND, load: COMMAND, volumes: [NAME]} " +
			"or backup: {stop: true} to service.yaml")
	}
	return nil
}

// IsZero reports whether no backup step is configured. A zero BackupSteps does not affect the revision's id, because it is omitted from the hash.
func (b BackupSteps) IsZero() bool {
	return len(b.Dump)+len(b.Load)+len(b.Volumes)+len(b.Check) == 0 && !b.Stop && b.Kind == "" && !b.SizeVaries &&
		b.Continuous == nil
}
