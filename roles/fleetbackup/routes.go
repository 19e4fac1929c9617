// This file contains the routes of the backup.

package fleetbackup

import (
	"context"
	"encoding/json"
	"net/http"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

const apiVersion = "forgeyard.dev/v1"

// maxFolderRequest is the maximum size in bytes of a request that uploads an archive of the fleet folder.
const maxFolderRequest = 16 << 20

var (
	errRefused = &access.Fault{
		Status: http.StatusConflict, Code: "FY-FLEET-004", Message: "the fleet's backup was not changed", Hint: "fix the cause, and repeat the command",
	}
	errNotSetUp = errRefused.Because("the fleet has no backup of itself").Hinted("set one up: " + setUpCommand)
	errOtherKey = errRefused.Because("this fleet folder does not have the key of the fleet's recovery file").
			Hinted("copy the recovery file into the folder as backup.recovery; if it is lost, set up a backup in another repository")
)

func (s *service) routes() []access.Route {
	const path = "/v1/fleet-backup"
	state := access.JSONOf[model.FleetBackup]()
	return []access.Route{
		{
			Method: http.MethodGet, Pattern: path, Permission: access.ClusterRead,
			Handler: access.JSON(func(_ http.ResponseWriter, r *http.Request) (int, model.FleetBackup, error) {
				return s.answer(s.read(r.Context()))
			}),
			Doc: &access.Doc{Summary: "The state of the fleet's own backup", Response: state},
		},
		{
			Method: http.MethodPost, Pattern: path, Permission: access.ClusterRecover, Audit: "fleet.backup", Handler: changing(s, s.request),
			Doc: &access.Doc{Summary: "Ask for a backup of the fleet", Request: access.JSONOf[model.FleetBackupRequest](), Response: state},
		},
		{
			// This route needs a strong permission, because whoever chooses the repository gets all of the fleet's data.
			Method: http.MethodPost, Pattern: path + "/settings", Permission: access.ClusterRecover, StepUp: true, Audit: "fleet.backup_settings",
			LargeBody: maxFolderRequest, Stream: true, Handler: changing(s, s.setUp),
			Doc: &access.Doc{Summary: "Set up the fleet's own backup", Request: access.JSONOf[model.FleetBackupSettings](), Response: state},
		},
		{
			Method: http.MethodPost, Pattern: path + "/off", Permission: access.ClusterRecover, StepUp: true, Audit: "fleet.backup_off",
			Handler: access.JSON(func(_ http.ResponseWriter, r *http.Request) (int, model.FleetBackup, error) {
				return s.answer(s.switchOff(r.Context()))
			}),
			Doc: &access.Doc{Summary: "Switch the fleet's own backup off, and keep its snapshots", Response: state},
		},
		{
			Method: http.MethodPost, Pattern: path + "/folder", Permission: access.ClusterRecover, StepUp: true, Audit: "fleet.backup_folder",
			LargeBody: maxFolderRequest, Handler: changing(s, s.storeFolder),
			Doc: &access.Doc{Summary: "Replace the encrypted copy of the fleet's folder", Request: access.JSONOf[model.FolderArchive](), Response: state},
		},
		{
			Method: http.MethodGet, Pattern: path + "/lost-releases", Permission: access.ClusterRecover, Stream: true,
			Handler: access.JSON(func(_ http.ResponseWriter, r *http.Request) (int, model.LostReleases, error) {
				lost, err := s.lostReleases(r.Context())
				return http.StatusOK, lost, err
			}),
			Doc: &access.Doc{Summary: "List the releases that have files missing from the artifact store", Response: access.JSONOf[model.LostReleases]()},
		},
	}
}

// changing returns an HTTP handler that decodes the JSON request and passes it to the callback
// "change". The handler then wakes the backup service, because the change calls for a new backup.
func changing[In any](s *service, change func(context.Context, In) (row, error)) http.Handler {
	return access.JSON(func(w http.ResponseWriter, r *http.Request) (int, model.FleetBackup, error) {
		var in In
		if err := access.ReadJSON(w, r, &in); err != nil {
			return s.answer(row{}, err)
		}
		defer s.wakeUp()
		return s.answer(change(r.Context(), in))
	})
}

func (s *service) answer(r row, err error) (int, model.FleetBackup, error) {
	doc := model.FleetBackup{
		APIVersion: apiVersion, Kind: "FleetBackup", Repository: r.Repository, KeepAll: r.KeepAll, Snapshots: r.Results.Snapshots,
		Problem: r.Results.Problem, Requested: r.Requested, Served: r.Served, FolderKey: r.FolderKey, FolderDigest: r.FolderDigest,
	}
	if r.Repository != "" {
		doc.Unable = s.unable(r)
	}
	if tools, err := s.tools.find(r.Server, r.Server); err == nil {
		doc.PostgreSQL = tools.major
	}
	if r.Results.Fork != "" {
		doc.Fork = r.Results.Fork + "; " + forkAdvice
	}
	if r.Running {
		doc.RunningOn = r.Node
	}
	if r.Moved { // Backups were set up for a different database, so none will run. Report all backup requests as handled.
		doc.Problem, doc.Served = movedProblem+"; "+movedAdvice, r.Requested
	}
	return http.StatusOK, doc, err
}

func (s *service) request(ctx context.Context, in model.FleetBackupRequest) (row, error) {
	if in.Accept {
		access.Describe(ctx, "fleet", "the present state is accepted")
	}
	r, err := s.table.request(ctx, in)
	if err == nil && r.Repository == "" {
		return r, errNotSetUp
	}
	return r, err
}

func (s *service) switchOff(ctx context.Context) (row, error) {
	r, err := s.table.switchOff(ctx)
	if err != nil {
		return r, err
	}
	_, err = s.vault.Remove(ctx, credentialsScope, []string{credentialsName, logKeyName})
	return r, err
}

func checkFolder(f model.FolderArchive) error {
	if len(f.Content) == 0 || !identifier.MatchString(f.Key) || !identifier.MatchString(f.Digest) {
		return access.ErrBadRequest.Because("the fleet folder's archive needs content, a hexadecimal key and a hexadecimal digest")
	}
	return nil
}

var identifier = lazyregexp.New(`^[0-9a-f]{16,64}$`)

func (s *service) storeFolder(ctx context.Context, in model.FolderArchive) (row, error) {
	if err := checkFolder(in); err != nil {
		return row{}, err
	}
	r, err := s.table.storeFolder(ctx, in)
	if err == nil && r.Repository == "" {
		return r, errOtherKey
	}
	return r, err
}

// setUp stores new settings for fleet backups. It first checks that this daemon can open the backup repository with them.
func (s *service) setUp(ctx context.Context, in model.FleetBackupSettings) (r row, err error) {
	repo := Repository{in.Repository, in.Secrets}
	if err := repo.Check(); err != nil {
		return r, access.ErrBadRequest.Because("%v", err)
	}
	access.Describe(ctx, in.Repository, "")
	if s.cfg.Export == nil {
		return r, errRefused.Because("a standalone daemon cannot back itself up").Hinted("turn it into a fleet of one machine: forgeyard init --adopt")
	}
	if err := checkFolder(in.Folder); err != nil {
		return r, err
	}
	if err := s.vault.CanStore(); err != nil {
		return r, err
	}
	if r, err = s.read(ctx); err != nil {
		return r, err
	}
	if err := s.host.Store.QueryRow(ctx, "SELECT "+serverSQL).Scan(&r.Server); err != nil {
		return r, err
	}
	// Refuse a different encryption key for the fleet folder in the same backup repository. The operator's
	// recovery file holds the existing key, and could not decrypt new backups.
	if r.Repository == in.Repository && r.FolderKey != in.Folder.Key {
		return r, errOtherKey
	}
	if reason := s.unable(r); reason != "" {
		return r, errRefused.Because("%s: %s", s.host.Self.Name, reason)
	}
	client, err := repo.client(&s.restic, s.workDir())
	if err == nil {
		err = client.Init(ctx)
	}
	if err != nil {
		return r, errRefused.Because("%s: %v", s.host.Self.Name, err)
	}
	if err := s.storeSettings(ctx, in, repo); err != nil {
		return r, err
	}
	return s.read(ctx)
}

func (s *service) storeSettings(ctx context.Context, in model.FleetBackupSettings, repo Repository) error {
	text, err := json.Marshal(repo)
	if err != nil {
		return err
	}
	write, err := s.vault.Prepare(ctx, credentialsScope, map[string]string{credentialsName: string(text)}, access.CallerOf(ctx).String())
	if err != nil {
		return err
	}
	return s.vault.Explain(ctx, s.table.setUp(ctx, in, write))
}
