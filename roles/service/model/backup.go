// The two halves of a backup's description: where an environment's backups go, and how a service makes its files safe to copy.

package model

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// Backup says where and when an environment is backed up. It is not part of a revision, so a change takes effect at once
// and a rollback does not undo it.
type Backup struct {
	Repository string   `json:"repository"`     // as restic writes it, such as s3:https://s3.example.org/backups/db
	Cron       string   `json:"cron,omitempty"` // "": DefaultBackupCron
	Zone       string   `json:"zone,omitempty"` // "": UTC
	Keep       Keep     `json:"keep,omitzero"`
	Secrets    []string `json:"secrets"`           // variables that restic gets; a name may begin with BACKUP_, which restic does not see
	Timeout    Duration `json:"timeout,omitempty"` // of a backup, and of each step of a restore or a move; 0: DefaultBackupTimeout
}

// Keep is how many snapshots stay, as in restic's options --keep-last, --keep-hourly and so on. The zero value keeps all.
type Keep struct {
	Last    int `json:"last,omitempty"`
	Hourly  int `json:"hourly,omitempty"`
	Daily   int `json:"daily,omitempty"`
	Weekly  int `json:"weekly,omitempty"`
	Monthly int `json:"monthly,omitempty"`
	Yearly  int `json:"yearly,omitempty"`
}

// BackupSteps is the key `backup` of service.yaml.
type BackupSteps struct {
	Dump    []string `json:"dump,omitempty"`    // writes a consistent copy into one of Volumes, and runs as a task does
	Load    []string `json:"load,omitempty"`    // reads that copy into a new server, before its port opens
	Volumes []string `json:"volumes,omitempty"` // the only volumes that are copied; none: all, and the data folder
	Stop    bool     `json:"stop,omitempty"`    // the service is stopped during the copy
}

// The defaults of a backup.
const (
	DefaultBackupCron    = "0 3 * * *"
	DefaultBackupTimeout = 6 * time.Hour
)

// The tasks that an environment has if it has a backup. No task of a service can have such a name.
const (
	BackupTask      = "@backup"
	BackupCheckTask = "@backup-check" // frees the space of deleted snapshots, and checks the repository
	BackupInitTask  = "@backup-init"  // creates the repository, and runs only on request
	// BackupAcceptTask lets old snapshots be deleted again after a much smaller one or a failed check. It runs only on request.
	BackupAcceptTask = "@backup-accept"
)

// IsBackupTask reports whether a task is one of those that run restic.
func IsBackupTask(name string) bool { return strings.HasPrefix(name, "@") }

// TimeLimit is Timeout or its default.
func (b Backup) TimeLimit() time.Duration {
	return cmp.Or(time.Duration(b.Timeout), DefaultBackupTimeout)
}

// Tasks returns the tasks that run restic, by name.
func (b Backup) Tasks() map[string]Task {
	const checkCron, initTimeout = "37 4 * * 0", 5 * time.Minute
	limit := Duration(b.TimeLimit())
	return map[string]Task{
		BackupTask:       {Cron: cmp.Or(b.Cron, DefaultBackupCron), Zone: b.Zone, Timeout: limit},
		BackupCheckTask:  {Cron: checkCron, Zone: b.Zone, Timeout: limit},
		BackupInitTask:   {Timeout: Duration(initTimeout)},
		BackupAcceptTask: {},
	}
}

// ResticVariable returns the name under which restic gets a secret. The prefix lets a service have secrets of its own,
// such as AWS_ACCESS_KEY_ID, beside those of its backup.
func ResticVariable(secret string) string { return strings.TrimPrefix(secret, "BACKUP_") }

var (
	// resticVariables leaves out the variables that make restic run a command or read a file of the host.
	resticVariables = regexp.MustCompile(`^(RESTIC_(PASSWORD|REST_USERNAME|REST_PASSWORD)|` +
		`AWS_(ACCESS_KEY_ID|SECRET_ACCESS_KEY|SESSION_TOKEN|(DEFAULT_)?REGION)|` +
		`B2_ACCOUNT_(ID|KEY)|AZURE_(ACCOUNT_(NAME|KEY|SAS)|ENDPOINT_SUFFIX)|(OS|ST)_[A-Z_]{1,40})$`)
	repositoryPattern = regexp.MustCompile(`^(s3|rest|b2|azure|swift):[[:graph:]]{1,500}$`)
	// loginInAddress also finds a password with a slash, which a parser of URLs takes for a path.
	loginInAddress = regexp.MustCompile(`^((?:s3|rest):(?:https?:)?(?://)?)(?:[^/@]*:[^/].*|[^/@]*:/[^/].*|[^/]*)@`)
	// bucketAsServer is how other tools name a bucket. restic takes its first part for a server.
	bucketAsServer = regexp.MustCompile(`^s3://[^./:]+(/|$)`)
	placeholder    = regexp.MustCompile(`\$[{(A-Za-z_]|\{\{|[<>]`)
)

// ShownRepository returns the address without a login, which earlier releases did not always refuse.
func (b Backup) ShownRepository() string {
	return loginInAddress.ReplaceAllString(b.Repository, "${1}***@")
}

func (b Backup) check() error {
	const example = "s3:https://s3.example.org/backups/shop"
	kind, _, hasKind := strings.Cut(b.Repository, ":")
	switch {
	case b.Repository == "":
		return errors.New("repository: name a repository of restic, like " + example)
	case strings.HasPrefix(b.Repository, "https:"), strings.HasPrefix(b.Repository, "http:"):
		return errors.New("repository: begin the address with its kind, like " + example)
	case !hasKind || kind == "local":
		return errors.New("repository: a folder of the host would be lost with the host, and no other environment's user could read it; " +
			"use a bucket or restic's rest-server, like " + example)
	case !repositoryPattern.MatchString(b.Repository):
		return fmt.Errorf("repository: %.20q is not one of s3, rest, b2, azure and swift followed by an address; write it like %s", kind, example)
	case placeholder.MatchString(b.ShownRepository()):
		return errors.New("repository: variables and placeholders are not expanded; write the address out, like " + example)
	case bucketAsServer.MatchString(b.Repository):
		return errors.New("repository: restic needs the server before the bucket, and s3://BUCKET names none; write it like " + example)
	case loginInAddress.MatchString(b.Repository):
		return errors.New("repository: everybody who may read the environment would see the password in this address; " +
			"use the secrets RESTIC_REST_USERNAME and RESTIC_REST_PASSWORD")
	case min(b.Keep.Last, b.Keep.Hourly, b.Keep.Daily, b.Keep.Weekly, b.Keep.Monthly, b.Keep.Yearly) < 0:
		return errors.New("keep: each number must be 0 or more")
	}
	var variables []string
	for i, name := range b.Secrets {
		variable := ResticVariable(name)
		if !resticVariables.MatchString(variable) { // not quoted, because it may be the secret itself
			return fmt.Errorf("secrets[%d]: give the name of one of restic's credentials, such as RESTIC_PASSWORD or AWS_ACCESS_KEY_ID", i)
		}
		if slices.Contains(variables, variable) {
			return fmt.Errorf("secrets[%d]: restic would get %s twice", i, variable)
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
		return errors.New("home: an environment with a backup runs on one host, its home; remove home: false")
	}
	if err := s.Backup.check(); err != nil {
		return fmt.Errorf("backup.%w", err)
	}
	return nil
}

func (s Service) checkBackupSteps() error {
	b := s.Backup
	for i, name := range b.Volumes {
		if _, known := s.Volumes[name]; !known {
			return fmt.Errorf("backup.volumes[%d]: the service has no volume %.40q; give a name from volumes, and not a path", i, name)
		}
	}
	switch protocol, _ := s.web(); {
	case len(b.Dump) > 0 && b.Stop:
		return errors.New("backup.stop: a dump needs the running service; remove either dump or stop")
	case len(b.Load) > 0 && len(b.Dump) == 0:
		return errors.New("backup.load: there is no dump to load; add dump")
	case len(b.Volumes) == 0 && len(b.Dump) > 0 && (len(b.Load) > 0 || protocol == ProtocolTCP):
		return errors.New("backup.dump: name the volume that it writes to, like volumes: [dumps], so that the running server's files are left out")
	case len(b.Dump) > 0 && len(b.Load) == 0 && protocol == ProtocolTCP && slices.ContainsFunc(s.VolumeNames(), b.leavesOut):
		return errors.New("backup.dump: a restore would start the server on empty volumes; add load, the command that reads the dump, " +
			"or list all volumes if the server reads the dump when it starts")
	case b.Stop && !s.HasProcess():
		return errors.New("backup.stop: the service has no process to stop")
	}
	return nil
}

func (b BackupSteps) leavesOut(volume string) bool { return !slices.Contains(b.Volumes, volume) }

// CheckBackupFits says why the service cannot be backed up as an environment's settings ask. The error begins with the
// field's path.
func (s Service) CheckBackupFits(settings Settings) error {
	if settings.Backup == nil {
		return nil
	}
	if err := s.CheckSecretsApart(settings); err != nil {
		return err
	}
	return s.CheckCopyIsSafe()
}

// CheckSecretsApart fails if the service names a secret of the environment's backup. settings must have a backup.
func (s Service) CheckSecretsApart(settings Settings) error {
	for i, name := range s.Secrets {
		if slices.Contains(settings.Backup.Secrets, name) {
			return fmt.Errorf("secrets[%d]: %s belongs to the backup of %s, and must not reach the service; name the backup's secret BACKUP_%s",
				i, name, settings.Name, ResticVariable(name))
		}
	}
	return nil
}

// CheckCopyIsSafe fails for a service whose files cannot be copied while it runs, and which does not say what to do instead.
func (s Service) CheckCopyIsSafe() error {
	if protocol, _ := s.web(); protocol == ProtocolTCP && len(s.Backup.Dump) == 0 && !s.Backup.Stop {
		return errors.New("protocol: the files of a running tcp service are not a backup; add backup: {dump: COMMAND, load: COMMAND, volumes: [NAME]} " +
			"or backup: {stop: true} to service.yaml")
	}
	return nil
}

// IsZero reports whether no step is set. Such a value stays out of a revision's id.
func (b BackupSteps) IsZero() bool { return len(b.Dump)+len(b.Load)+len(b.Volumes) == 0 && !b.Stop }
