// This file changes the Unix user that owns and runs a stopped environment, on its host.

package host

import (
	"errors"
	"io/fs"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/machine"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

var errUser = &cluster.Error{Kind: cluster.StorageFailure, Code: "FY-KEEPER-003", Message: "the environment's user cannot be changed"}

// UserChange configures ChangeUser. Dir and Environment are required.
type UserChange struct {
	Dir         string // the keeper's folder
	Environment string
	Account     string // an account on this machine; if empty, the user is unchanged
	Namespace   bool   // run the environment's containers in a user namespace, and change its files' owners to match
}

// ChangeUser changes the owner of a stopped environment's data and volumes. It also finishes an earlier change that was
// interrupted. It returns the user's name or id, and whether Podman runs the environment's containers in a user namespace.
func ChangeUser(c UserChange) (user string, namespace bool, err error) {
	if err := model.CheckName(c.Environment); err != nil {
		return "", false, err
	}
	if c.Account != "" && c.Namespace {
		return "", false, errUser.Because("--account and --namespace cannot be used together").Hinted("run the command once for each")
	}
	switch info, err := machine.ChangeUser(c.Dir, c.Environment, c.Account, c.Namespace); {
	case errors.Is(err, machine.ErrRunning):
		return "", false, errUser.Because("%s is running on this host", c.Environment).Hinted("stop it first: forgeyard env stop %s --wait", c.Environment)
	case errors.Is(err, machine.ErrHarmful):
		return "", false, errUser.Wrap(err, "%s would lose access to its files after this change", c.Environment).
			Hinted("leave its user as it is; if the host has Podman and you want --namespace, run env restart once, and then try again")
	case errors.Is(err, fs.ErrNotExist):
		return "", false, errUser.Because("the keeper of %s has recorded no user for %s", c.Dir, c.Environment).
			Hinted("check --dir; a keeper records the user when the environment first runs, but only with --users and this Forgeyard version")
	case errors.Is(err, fs.ErrPermission):
		return "", false, errUser.Wrap(err, "only root can read or change the user of %s", c.Environment).Hinted("run the command with sudo")
	case err != nil:
		return "", false, errUser.Wrap(err, "the user of %s cannot be changed", c.Environment).Hinted("fix the cause and repeat the command")
	default:
		return info.Name, info.Namespace, nil
	}
}
