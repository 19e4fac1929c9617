//go:build e2e

// This file tests the fleet's own backup, and restores from nothing but the recovery file.

package install

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/postgres"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestSingleDaemonFleetIsRestoredFromItsBackup(t *testing.T) {
	t.Parallel()
	s := newBackupSite(t, debianRestic(t))
	s.init("--daemon 10.0.0.11 --agent 10.0.0.21")
	s.run("forgeyard fleet apply")
	// Retry, because doctor's checks may time out on a busy machine.
	s.await(asAdmin + "forgeyard cluster doctor >report || true; ! grep -E 'FY-CHECK-024|did not answer' report")
	require.Contains(t, s.run("cat report"), "FY-FLEET-012")
	s.refuses("forgeyard fleet backup", "--init")
	s.run(asAdmin + `cp -a fleet early; forgeyard run exec -- seq 100000 >/dev/null; seq 1000 >file; forgeyard release create shop 1 --file file
		for name in ci revoked; do forgeyard token create $name --permission run.read --out $name.token; done; forgeyard token revoke revoked
		cp fleet/pki/api-ca.crt .; cp -a fleet/hosts/10.0.0.21/agent old-agent`)
	s.sqlIn("forgeyard", "CREATE EXTENSION pg_stat_statements") // Add an extension that only a superuser could restore.
	t.Log(s.setUpBackup())
	require.Regexp(t, `last backup +.* ago`, s.run(asAdmin+"forgeyard cluster status"))
	require.Contains(t, s.run(asAdmin+"forgeyard actors"), "fleet-backup")
	s.refuses("forgeyard fleet backup --dir early", "a copy of the fleet folder from before")

	worthlessBackupsFail(s)
	daemonHoldsNoAuthority(s)

	t.Log("the folder comes back alone, works at another path, and is the one that is backed up from then on")
	s.run(`forgeyard fleet restore shop.recovery --folder-only --dir found; mv fleet outdated; mv found fleet; . fleet/env; forgeyard cluster status
		forgeyard pki issue admin colleague --dir fleet/pki --out colleague`)
	s.refuses("forgeyard fleet backup --dir outdated", "may be outdated")
	s.run("cp fleet/fleet.yaml .; sed -i /^trusted_agents/d fleet/fleet.yaml") // Edit fleet.yaml, so that fleet apply would refuse this folder.
	good := s.backUp("")
	s.run("cp fleet.yaml fleet")
	s.refuses(restore+" --database other", "the fleet is alive")
	damageNewestSnapshot(s)

	s.kill(11)
	s.kill(21)
	s.run("rm -r 10.0.0.11 10.0.0.21")
	s.refuses("forgeyard fleet apply", "forgeyard fleet restore")
	s.refuses("forgeyard fleet remove 10.0.0.11 --lost --yes", "forgeyard fleet restore")
	s.refuses(restore+" --snapshot "+good, "is not empty")
	s.lose()
	s.refuses("head -n -2 shop.recovery >cut; forgeyard fleet restore cut"+adminURL, "is cut off")
	s.refuses("sed s/KEY=/KEY=wrong/ backup.env >wrong.env; "+restore+" --secrets wrong.env", "refuses the credentials")
	s.refuses(restore, good)
	s.refuses("forgeyard fleet restore shop.recovery --snapshot "+good+adminURL, "--confirm shop")
	s.run("test ! -e fleet -a ! -e fleet.restoring -a ! -e /mnt/shared/forgeyard -a ! -e 10.0.0.11/etc")
	// Check that the refused restores did not create the PostgreSQL role: CREATE ROLE fails if it exists.
	s.sql(postgres.Superuser, "CREATE ROLE forgeyard_owner; DROP ROLE forgeyard_owner")

	s.run(`tr '\n' ' ' <shop.recovery | fold -w 50 | sed 's/$/\r/' >pasted; mv pasted shop.recovery`)
	t.Log(restoreUnderKills(s, restore+" --snapshot "+good))
	require.Contains(t, s.run(asAdmin+"forgeyard run logs $(forgeyard run list -o name | cut -d / -f 2) | tail -2"), "100000")
	require.Contains(t, s.run(asAdmin+"forgeyard run exec -- echo restored"), "restored")
	require.Contains(t, s.run(asAdmin+"forgeyard audit list --action fleet.restore -o json"), good)
	const withToken = `curl -sSf --cacert api-ca.crt -H "Authorization: Bearer $(cat %s.token)" https://10.0.0.11:7480/v1/runs`
	s.run(fmt.Sprintf(withToken, "ci"))
	s.refuses(fmt.Sprintf(withToken, "revoked"), "401")
	s.run("! cmp -s old-agent/agent.key fleet/hosts/10.0.0.21/agent/agent.key")
	require.Contains(t, s.run(asAdmin+"forgeyard pki status"), "retired authorities: 3", "those of the daemon and both agents")
	s.run(asAdmin + "forgeyard pki revoke admin colleague --dir fleet/pki --yes")
	s.refuses("forgeyard fleet backup --check", "none is deleted")
}

func worthlessBackupsFail(s backupSite) {
	before := s.snapshots()
	for _, c := range []struct{ program, hook, want string }{
		{"pg_dump", `$real "$@" | head -c -300; exit 0`, "cannot be read"},
		{"pg_dump", `PGDATABASE=postgres`, "lacks the fleet's newest rows"},
		{"restic", `[ $1 != backup ] || { echo 'processed 9 files, 9.000 GiB in 0:01'; echo snapshot 01234567 saved; exit 0; }`, "does not have it"},
	} {
		s.hook(c.program, c.hook)
		s.refuses("forgeyard fleet backup", c.want)
		s.hook(c.program, "")
	}
	s.refuses(asAdmin+"forgeyard cluster doctor", "FY-FLEET-010")
	require.ElementsMatch(s.t, before, s.snapshots())

	sound := s.backUp("")
	s.run("mv /mnt/shared/forgeyard/kept/sha256/?? lost-shard")
	s.refuses("forgeyard fleet backup", "has lost files")
	s.t.Log("neither a restore nor a drill takes that snapshot unless it is named")
	s.refuses(restore, "before the loss with --snapshot "+sound)
	refusal, err := s.try(drill)
	require.Error(s.t, err, refusal)
	advice := regexp.MustCompile(`anyway with( --snapshot \w+)`).FindStringSubmatch(refusal)
	require.NotEmpty(s.t, advice, refusal)
	s.t.Log(refusal)
	require.Contains(s.t, s.run(drill+advice[1]), "may lack data")
	s.run("mv lost-shard /mnt/shared/forgeyard/kept/sha256/$(sha256sum file | cut -c 1-2)")

	s.t.Log("the schedule takes the next backup although the clock was set back, and that ends the finding")
	s.sqlIn("forgeyard", "UPDATE forge.fleet_backup SET due_at = due_at + interval '1 year', lease_until = now() + interval '1 year'")
	s.await(asAdmin + "! forgeyard cluster doctor | grep FY-FLEET")

	s.run("mv bin/restic working; echo 'echo restic 0.12.1' | sed '1i#!/bin/sh' >bin/restic; chmod +x bin/restic")
	require.Contains(s.t, s.run("forgeyard fleet plan"), "restic 0.12.1")
	require.Contains(s.t, s.run(asAdmin+"forgeyard cluster doctor || true"), "FY-FLEET-011")
	s.run("mv working bin/restic")
}

// daemonHoldsNoAuthority checks that a daemon cannot obtain the CA's private key, either from its own machine
// or from the backups that it can read. Decrypting the backup of the fleet folder requires the recovery file.
func daemonHoldsNoAuthority(s backupSite) {
	s.run(s.guide("reference/recovery", "Without Forgeyard") + "cmp recovered/fleet/pki/ca.key fleet/pki/ca.key; rm -r recovered/fleet")
	secrets := s.run("sed -sn 2p fleet/pki/*.key fleet/admin/admin.key; cat folder.key; age-keygen -y folder.key")
	for _, secret := range strings.Fields(secrets) {
		require.Empty(s.t, s.run(fmt.Sprintf("grep -rlaF -e %s -e %[1]x 10.0.0.11 recovered || true", secret)))
	}
}

// damageNewestSnapshot creates a release and backs up the fleet. It then overwrites the largest file
// that the backup has added to the restic repository.
func damageNewestSnapshot(s backupSite) {
	packs := func() map[string]int64 {
		sizes := map[string]int64{}
		for object := range s.bucket.Client.ListObjects(s.t.Context(), s.bucket.Name, minio.ListObjectsOptions{Prefix: "fleet/data/", Recursive: true}) {
			sizes[object.Key] = object.Size
		}
		return sizes
	}
	before, largest := packs(), ""
	s.run(asAdmin + "head -c 3000000 /dev/urandom >large; forgeyard release create shop 2 --file large; forgeyard fleet backup")
	after := packs()
	for key, size := range after {
		if before[key] == 0 && size > after[largest] {
			largest = key
		}
	}
	_, err := s.bucket.Client.PutObject(s.t.Context(), s.bucket.Name, largest, strings.NewReader(strings.Repeat("x", int(after[largest]))), after[largest],
		minio.PutObjectOptions{SendContentMd5: true})
	require.NoError(s.t, err)
}

// restoreUnderKills runs the restore command repeatedly, and kills it at a different step each time. Finally it lets the command finish.
func restoreUnderKills(s backupSite, command string) string {
	const kill, finish = `touch $SITE/killed; kill -9 $(cat $SITE/pid); exit 1`, `$real "$@"; `
	for _, step := range []struct{ program, arguments, first string }{
		{"restic", "*/store*", finish},
		{"pg_restore", "*--single-transaction*", ""},
		{"pg_restore", "*--single-transaction*", finish},
		{"ssh", "*'# store '*", finish},
		{"ssh", "*.11\\ *'# install '*", finish},
		{"ssh", "*.21\\ *'# install '*", ""},
		{"restic", "init*", ""},
	} {
		s.hook(step.program, fmt.Sprintf(`case "$*" in %s) %s%s ;; esac`, step.arguments, step.first, kill))
		out, _ := s.try("echo $$ >pid; exec " + command)
		require.NoError(s.t, os.Remove(filepath.Join(s.dir, "killed")), "%v\n%s", step, out)
		s.hook(step.program, "")
		if step.program == "pg_restore" {
			s.refuses("forgeyard fleet apply", "has not finished")
		}
	}
	return s.run(command)
}

func TestFleetRestoreReusesASurvivingBucket(t *testing.T) {
	t.Parallel()
	s := newBackupSite(t, debianRestic(t))
	s.run("mkdir .aws; { echo [default]; sed -n 's/^AWS[^=]*/\\L&/p' backup.env; } >.aws/credentials")
	s.init("--daemon 10.0.0.11 --agent 10.0.0.11 --cas '" + s.bucket.URL + "'")
	s.run(`forgeyard fleet apply; . fleet/env; for n in 1 2; do echo $n >file; forgeyard release create shop $n --file file; done
		forgeyard cluster maintenance full --reason 'new disks' --yes`)
	require.Contains(t, s.setUpBackup(), "not in the snapshot")
	s.lose(11)
	digest, deleted := s.run("rm -r 10.0.0.11; sha256sum <file")[2:64], 0
	for object := range s.bucket.Client.ListObjects(t.Context(), s.bucket.Name, minio.ListObjectsOptions{Recursive: true}) {
		if strings.Contains(object.Key, digest) {
			require.NoError(t, s.bucket.Client.RemoveObject(t.Context(), s.bucket.Name, object.Key, minio.RemoveObjectOptions{}))
			deleted++
		}
	}
	require.NotZero(t, deleted)
	out := s.run(strings.TrimSpace(s.guide("recovery", "Restore the fleet")) + " --confirm shop --secrets backup.env")
	require.Contains(t, out, "have gone from the artifact store: 1 (shop/2)")
	require.Contains(t, out, "was in maintenance")
	s.run(asAdmin + "forgeyard cluster maintenance normal; forgeyard run exec -- true; forgeyard fleet backup")

	halvedDumpIsRefusedUntilAccepted(s)
}

func halvedDumpIsRefusedUntilAccepted(s backupSite) {
	s.sqlIn("forgeyard", "SET ROLE forgeyard_owner; CREATE TABLE forge.ballast AS SELECT repeat('x', 1 << 20) FROM generate_series(1, 40)")
	whole := s.backUp("")
	s.sqlIn("forgeyard", "TRUNCATE forge.ballast")
	for range 2 { // Back up twice. The second backup must fail too, instead of taking the first one's small dump as the normal size.
		s.refuses("forgeyard fleet backup", "the dump has")
	}
	s.refuses(drill, "before the loss with --snapshot "+whole)
	accepted := s.backUp("--accept")
	require.Contains(s.t, s.run(drill), accepted)
}

func TestHostsServeWhileThreeDaemonsAreRestored(t *testing.T) {
	cache, _ := os.UserCacheDir()
	newerRestic := filepath.Join(cache, "forgeyard/conda/restic/bin/restic")
	if _, err := os.Stat(newerRestic); err != nil || os.Geteuid() != 0 {
		sample.Unavailable(t, "the keeper's unit runs as root, and make programs installs conda-forge's restic")
	}
	t.Parallel()
	s := newBackupSite(t, newerRestic)
	s.init("--daemon 10.0.0.11,10.0.0.12,10.0.0.13 --deploy-host 10.0.0.31")
	s.run(`sed -i 's/--users --link-user forgeyard-host//' fleet/hosts/10.0.0.31/forgeyard-keeper.service; forgeyard fleet apply; . fleet/env
		forgeyard host label 10.0.0.31 env=production
		echo '{name: shop/production, hosts: [env=production], listen: "10.0.0.31:8080", rollout: {watch: 0s}}' >production.yaml
		echo '{run: "test $WORD,$MODE,$KEY = hidden,plain,passed && exec busybox httpd -f -p 127.0.0.1:$PORT", secrets: [WORD], health: {steady: 0s}}' >service.yaml
		forgeyard env set production.yaml; echo hidden | forgeyard secret set WORD --env shop/production
		echo passed | forgeyard env var set shop/production MODE=plain --secret KEY`)
	release := func(version string) {
		s.run(asAdmin + "echo " + version + " >index.html; forgeyard release create shop " + version + " --file index.html --file service.yaml")
	}
	deploy := func(version string) {
		require.Contains(t, s.run(asAdmin+"forgeyard env deploy shop/production "+version+" --wait; curl -sSf 10.0.0.31:8080"), "\n"+version+"\n")
	}
	release("1")
	deploy("1")
	s.setUpBackup()

	t.Log("a backup is taken during a rotation whose folder never reaches the daemons, a release, a collection and an election")
	dumping, dump := s.hold("pg_dump", "*")
	copying, copyOn := s.hold("restic", "backup")
	backup := s.start(s.command(t.Context(), "forgeyard fleet backup -o name"))
	dumping()
	require.Contains(t, s.run("mv fleet/backup.recovery .; forgeyard fleet renew --secrets; mv backup.recovery fleet"), "warning")
	release("collected")
	dump()
	copying()
	release("2")
	s.run(asAdmin + `forgeyard cluster transfer-leader --yes; forgeyard release delete shop collected --yes
		find /mnt/shared/forgeyard/kept -type f -exec touch -d '3 days ago' {} +`)
	collection := s.start(s.command(t.Context(), asAdmin+"forgeyard gc run"))
	s.await(`psql -At "$(cat fleet/postgres/owner.url)" -c 'SELECT count(*) FROM forge.collection_fence' | grep -x 1`)
	copyOn()
	<-backup.done
	<-collection.done
	require.True(t, backup.cmd.ProcessState.Success() && collection.cmd.ProcessState.Success())
	s.run("! grep -rx collected /mnt/shared/forgeyard/kept")
	disturbed := regexp.MustCompile(`snapshot/(\w+)`).FindStringSubmatch(backup.log.String())[1]

	t.Log("the daemon that takes a backup dies, and another one takes it")
	copying, copyOn = s.hold("restic", "backup")
	backup = s.start(s.command(t.Context(), "forgeyard fleet backup"))
	copying()
	runner, err := strconv.Atoi(regexp.MustCompile(`"running_on": "[\d.]+\.(\d+)"`).FindStringSubmatch(s.run("forgeyard fleet backup --list -o json"))[1])
	require.NoError(t, err)
	s.kill(runner)
	copyOn()
	s.sqlIn("forgeyard", "UPDATE forge.fleet_backup SET lease_until = lease_until - interval '30 seconds'")
	<-backup.done
	require.True(t, backup.cmd.ProcessState.Success())

	stop := keepRequesting(t, "http://"+s.subnet+"31:8080")
	s.run("cp -a fleet old")
	for _, host := range []int{11, 12, 13} {
		s.kill(host)
	}
	s.sql(postgres.Superuser, "ALTER DATABASE forgeyard RENAME TO old")
	s.run("rm -r fleet /mnt/shared/forgeyard")
	// Make the machine appear remote, as if the operator worked on a laptop. The artifact store is then copied over ssh.
	s.hook("ssh", `case "$*" in *proof-*) echo elsewhere; exit ;; esac`)
	s.hook("pg_restore", `[ $1 = --list ] || exit 0`)
	s.refuses(restore+" --replace 10.0.0.11=10.0.0.14 --replace 10.0.0.12=10.0.0.15", "does not hold the rows")
	s.hook("pg_restore", "")
	s.refuses("touch 10.0.0.13/forgeyard.service.running; "+restore, "the fleet is alive") // Pretend that the old daemon has come back meanwhile.
	s.run("rm 10.0.0.13/forgeyard.service.running")
	s.hook("ssh", `case "$*" in *proof-*) echo elsewhere; exit ;; *.31\ *'# install '*) exit 1 ;; esac`)
	s.refuses(restore, "unfinished: the daemons run again")
	s.hook("ssh", "")
	t.Log(s.run(restore))
	require.Contains(t, s.run(asAdmin+"forgeyard cluster status -o json"), `"voters_healthy": 3`)
	s.run("ls -d 10.0.0.13/var/lib/forgeyard/set-aside-*/raft")
	deploy("2") // The service starts only if it has both variables.
	s.refuses(asAdmin+"forgeyard env var set shop/production MODE=broken", "keep their previous values")
	s.run(asAdmin + "forgeyard env var set shop/production AFTER=restore; forgeyard ship shop/production --commit none --file index.html")
	require.Regexp(t, `AFTER +env var +live +restore`, s.run(asAdmin+"forgeyard env var list shop/production"))
	stop()
	s.backUp("")

	oldDaemonsReturn(s)

	t.Log("the older snapshot is restored too, above the generation that the host has seen")
	s.lose(13, 14, 15)
	out := s.run(restore + " --snapshot " + disturbed + " --replace 10.0.0.11=10.0.0.16 --replace 10.0.0.12= --replace 10.0.0.13=")
	require.NotContains(t, out, "have gone")
	require.Contains(t, s.run(asAdmin+"forgeyard cluster status"), "generation 3")
	deploy("collected")
}

// oldDaemonsReturn tests what happens when the original daemons come back after their fleet was restored
// elsewhere. It first starts one of them, and then a quorum of them that uses the old database.
func oldDaemonsReturn(s backupSite) {
	before := s.snapshots()
	s.refuses("forgeyard daemon --config 10.0.0.11/forgeyard.ron", "FY-STORE-010")

	s.stopDaemon(13) // Stop this daemon, so that the old daemons cannot learn of the recovery from it.
	s.run("sed -i 's|/forgeyard$|/old|' 10.0.0.1[12]/etc/forgeyard/postgres-*.url")
	s.startUnit(s.root(11), "forgeyard.service", s.env)
	s.startUnit(s.root(12), "forgeyard.service", s.env)
	s.await("forgeyard fleet backup --dir old 2>&1 | grep 'may be a copy'")
	s.run("forgeyard fleet backup --dir old --accept")
	require.Subset(s.t, s.snapshots(), before)
	s.kill(11)
	s.kill(12)
	s.sql(postgres.Superuser, "DROP DATABASE old WITH (FORCE)")
}

// keepRequesting sends GET requests to the address in the background until the returned function is called. Any failed request fails the test.
func keepRequesting(t *testing.T, address string) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var requesting sync.WaitGroup
	answers := 0
	requesting.Go(func() {
		client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 30 * time.Second}
		for tick := time.Tick(50 * time.Millisecond); ctx.Err() == nil; <-tick {
			answer, err := client.Get(address)
			if !assert.NoError(t, err) {
				return
			}
			body, _ := io.ReadAll(answer.Body)
			assert.NoError(t, answer.Body.Close())
			assert.Equal(t, http.StatusOK, answer.StatusCode, "%s", body)
			answers++
		}
	})
	t.Cleanup(requesting.Wait)
	return func() {
		cancel()
		requesting.Wait()
		require.Greater(t, answers, 10)
	}
}
