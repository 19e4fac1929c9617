// This file tests which user runs an environment, and which owners its files get.

package machine

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/container"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
)

func TestServiceUserFollowsAChownByTheOperatorButNotByAContainer(t *testing.T) {
	own, account := owner{firstUser, firstUser}, owner{1000, 1000}
	for name, c := range map[string]struct {
		record      userRecord
		found, want owner
	}{
		"the first owner":                       {userRecord{}, account, account},
		"an operator gives it an account":       {userRecord{owner: own, HostIDs: true}, account, account},
		"also beside a user namespace":          {userRecord{owner: own, Subordinate: firstSubordinate}, account, account},
		"a container gives it to its own user":  {userRecord{owner: own, Subordinate: firstSubordinate}, owner{firstSubordinate + 999, firstUser}, own},
		"a container gives it to its own group": {userRecord{owner: own, Subordinate: firstSubordinate}, owner{firstUser, firstSubordinate + 9}, own},
		"a container with the host's ids":       {userRecord{owner: own, HostIDs: true, Exposed: true}, account, own},
		"root":                                  {userRecord{owner: own}, owner{}, own},
	} {
		require.Equal(t, c.want, c.record.follow(c.found).owner, name)
	}
}

func TestFileOwnerConversionIsIdempotent(t *testing.T) {
	own, account := owner{firstUser, firstUser}, owner{1000, 1001}
	root := owner{firstSubordinate, firstSubordinate}
	toNamespace := userRecord{owner: root, Subordinate: firstSubordinate, Changing: &userChange{From: own, Namespace: true}}
	toAccount := userRecord{owner: account, Changing: &userChange{From: own}}
	for name, c := range map[string]struct {
		record     userRecord
		file, want owner
	}{
		"root of the image":          {toNamespace, owner{}, root},
		"a user of the image":        {toNamespace, owner{999, firstUser}, owner{firstSubordinate + 999, firstSubordinate}},
		"the environment's user":     {toNamespace, own, root},
		"the former user":            {toAccount, own, account},
		"others stay for an account": {toAccount, owner{999, 0}, owner{999, 0}},
	} {
		require.Equal(t, c.want, c.record.convert(c.file), name)
		require.Equal(t, c.want, c.record.convert(c.want), name)
	}
}

func TestContainerInheritsCommandAndStopSignalFromItsImage(t *testing.T) {
	image := v1.ImageConfig{Entrypoint: []string{"entry"}, Cmd: []string{"serve"}, StopSignal: "SIGQUIT"}
	for name, c := range map[string]struct {
		command process.Command
		argv    []string
		stop    syscall.Signal
	}{
		"the image's own": {process.Command{}, []string{"entry", "serve"}, syscall.SIGQUIT},
		"args":            {process.Command{Args: []string{"work"}}, []string{"entry", "work"}, syscall.SIGQUIT},
		"run":             {process.Command{Argv: []string{"other"}}, []string{"other"}, 0},
	} {
		c.command.Env = map[string]string{}
		inside, err := addCommand(new(container.Spec), c.command, image)
		require.NoError(t, err)
		require.Equal(t, c.argv, inside.Argv, name)
		require.Equal(t, c.stop, inside.StopSignal, name)
	}
	for text, want := range map[string]syscall.Signal{"": 0, "SIGINT": 2, "quit": 3, "15": 15, "SIGRTMIN+3": 37, "SIGNONE": 0, "99": 0} {
		require.Equal(t, want, parseSignal(text), text)
	}
}

func TestChangingUsersCannotLockAServiceOutOfItsFiles(t *testing.T) {
	own, root := owner{firstUser, firstUser}, owner{firstSubordinate, firstSubordinate}
	for name, c := range map[string]struct {
		record                      userRecord
		account, namespace, refused bool
	}{
		"a namespace under Docker":          {userRecord{owner: own, HostIDs: true, Exposed: true}, false, true, true},
		"a namespace under Podman":          {userRecord{owner: own, HostIDs: true, Exposed: true, Mappable: true}, false, true, false},
		"files from before the image":       {userRecord{owner: own, Subordinate: firstSubordinate}, false, true, false},
		"an account for a process":          {userRecord{owner: own}, true, false, false},
		"an account for a namespace's root": {userRecord{owner: root, Subordinate: firstSubordinate}, true, false, true},
	} {
		require.Equal(t, c.refused, c.record.refusal(c.account, c.namespace) != nil, name)
	}
}

func TestAnEmptyDiskBecomesAWritableVolume(t *testing.T) {
	for entry, want := range map[string]fs.FileMode{"lost+found": 0o777, "files": 0o755} {
		volume := t.TempDir()
		require.NoError(t, errors.Join(os.Chmod(volume, 0o755), os.Mkdir(filepath.Join(volume, entry), 0o700)))
		require.NoError(t, adoptEmptyVolume(volume, account{}, true))
		info, err := os.Stat(volume)
		require.NoError(t, err)
		require.Equal(t, want, info.Mode().Perm(), entry)
	}
}
