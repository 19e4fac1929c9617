// This file tests the error messages for users who guess the wrong command for deploying an application.

package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMisusedDeployAndShipCommandsSuggestTheFix(t *testing.T) {
	for args, want := range map[string]string{
		"deploy shop/production":                 "forgeyard ship shop/production; to deploy a release: forgeyard env deploy shop/production VERSION",
		"deploy shop/production 1.4.0 --wait":    "forgeyard env deploy shop/production 1.4.0",
		"deploy production --image shop":         "forgeyard ship ENV",
		"deploy rollback shop/production":        "forgeyard env rollback shop/production\n",
		"deploy status shop/production":          "forgeyard env status shop/production\n",
		"deploy --bogus":                         "unknown flag: --bogus",
		"run shop/production rake db:seed":       "forgeyard env exec shop/production -- COMMAND\n",
		"run exec shop/production -- ls":         "forgeyard env exec shop/production -- COMMAND\n",
		"run exec --source src/app --bogus":      "see: forgeyard run exec --help",
		"run lisst":                              "did you mean: forgeyard run list",
		"config shop/production":                 "forgeyard env var list shop/production;",
		"config set shop/production A=b":         "forgeyard env var set shop/production NAME=VALUE\n",
		"config show shop/production":            "forgeyard env var list shop/production\n",
		"env stop a/b --wait --detach":           "--detach and --wait exclude each other",
		"deploy aply":                            "did you mean: forgeyard deploy apply",
		"deploy apply shop.tar --bogus":          "unknown flag: --bogus",
		"ship production":                        "is not PROJECT/NAME",
		"ship shop/production shop:1":            "name an image with --image",
		"ship shop/production --image=":          "--image is empty",
		"ship shop/production --from buildah":    "choose one of podman, docker, registry",
		"ship a/b --domain https://a.org":        "leave out the scheme",
		"ship a/b --domain=":                     "--domain is empty",
		"ship a/b --domain a.org --settings b":   "list the domains in the file",
		"ship a/b --domain a.org --no-deploy":    "changes no environment",
		"ship a/b --port 0":                      "from 1 to 65535",
		"init --server a.org --daemon b.org":     "add further machines afterwards",
		"init --server https://a.org":            "without user, scheme or port",
		"init --server=":                         "is not a host",
		"init --acme-email ops":                  "is not a mail address",
		"token create ci --ship shop.production": "is not PROJECT/NAME",
	} {
		s := invoke(t, nil, nil, strings.Fields(args)...)
		require.Equal(t, ExitUsage, s.code, args)
		require.Contains(t, s.err.String(), want, args)
	}
}

func TestVerbWithoutItsGroupNamesTheCommandThatWasMeant(t *testing.T) {
	for args, want := range map[string]string{
		"logs":                              "forgeyard env logs ENV",
		"logs -f shop/production":           "forgeyard env logs shop/production",
		"rollback shop/production --wait":   "forgeyard env rollback shop/production",
		"status":                            "forgeyard cluster status",
		"--timeout 5s status":               "forgeyard env status ENV",
		"undo shop/production":              "forgeyard env undo shop/production",
		"backup db/production --drill":      "forgeyard env backup db/production",
		"backup":                            "forgeyard fleet backup",
		"exec shop/production -- /bin/true": "forgeyard env exec shop/production -- COMMAND",
		"logni":                             "did you mean: forgeyard login",
		"--bogus":                           "unknown flag: --bogus",
	} {
		s := invoke(t, nil, nil, strings.Fields(args)...)
		require.Equal(t, ExitUsage, s.code, args)
		require.Contains(t, s.err.String(), want, args)
	}
}
