// This file tests the files of services and environments, as people write them and with their mistakes.

package servicefile

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/corpus"
)

const environment = "name: shop/production\nhosts: [env=production]\n"

func TestEnvironmentFileAcceptsCRLFAndUnquotedValues(t *testing.T) {
	got, err := ReadEnvironment("production.yaml", strings.NewReader(
		"\ufeffname: shop/production\r\nhosts: {env: production}\r\nlisten: 8080\r\nfollow:\r\nenv: {RATE: 1.10, DEBUG: , watch: 5}\r\nrollout: {canary: 1, soak: 2m, batch: 2}\r\n"))
	require.NoError(t, err)
	require.Equal(t, model.Settings{
		Name: "shop/production", Hosts: []string{"env=production"}, Listen: ":8080", Env: map[string]string{"RATE": "1.10", "DEBUG": "", "watch": "5"},
		Rollout: model.Policy{Canary: 1, Soak: model.Duration(2 * time.Minute), Batch: "2"},
	}, got)
}

func TestEnvironmentFileErrorsNameTheFileLineAndCause(t *testing.T) {
	for text, want := range map[string]string{
		"":                             `^p.yaml: the file is empty`,
		"name: production\nhosts: [a]": `^p.yaml:1:\d+: name: .*PROJECT/NAME`,
		environment + "rollout:\n    canary: 1\n    soak: 1m\n  batch: 1\n": `^p.yaml:6: .*indentation`,
		environment + "listen: http":                                        `^p.yaml:3:\d+: listen: `,
		environment + "folow: shop/stable":                                  `^p.yaml:3:\d+: .*folow`,
		environment + "follow: other/stable":                                `^p.yaml:3:\d+: follow: .*shop/stable`,
		environment + "rollout:\n  watch: 30":                               `^p.yaml:4:\d+: watch: .*unit`,
		environment + "rollout: {max_errors: 1}":                            `^p.yaml:3:\d+: .*not a percentage`,
	} {
		_, err := ReadEnvironment("p.yaml", strings.NewReader(text))
		require.Regexp(t, want, err)
	}
}

func TestServiceCommandMayBeASingleString(t *testing.T) {
	got, err := ReadService("service.yaml", strings.NewReader("run: ./shop --port $PORT\nhealth: /up"), func(model.Service) error { return nil })
	require.NoError(t, err)
	require.Equal(t, model.Service{Run: []string{"/bin/sh", "-ec", "./shop --port $PORT"}, Health: model.Health{HTTP: "/up"}}, got)
}

func FuzzServiceFiles(f *testing.F) {
	for name, text := range map[string]string{
		"environment": environment, "policy": environment + "rollout: {canary: 1, soak: 1m, batch: 25%}", "service": "run: [./shop]\nhealth: {http: /up}",
		"files": "activate: nginx -s reload\ncheck: [true]", "a list": "- run",
	} {
		corpus.Add(f, name, text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if settings, err := ReadEnvironment("-", strings.NewReader(text)); err == nil {
			require.Positive(t, settings.Rollout.BatchSize(3))
		}
		if s, err := ReadService("-", strings.NewReader(text), func(s model.Service) error { return s.Validate(nil, model.Settings{}) }); err == nil {
			require.NotEmpty(t, model.NewRevision("1", nil, s, model.Settings{}).ID)
		}
	})
}
