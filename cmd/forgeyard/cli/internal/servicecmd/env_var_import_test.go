// This file tests how the variables of a .env file are sorted.

package servicecmd

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestOnlyOrdinaryValuesArePlain(t *testing.T) {
	for plain, lines := range map[bool][]string{
		true: {
			"NODE_ENV=production", "LOG_LEVEL=error", "WORKERS=4", "TZ=Europe/Berlin", "LANG=en_US.UTF-8", "APP_NAME=Müller's Shop", "APP_NAME=MyShop",
			"APP_NAME=Mu\u0308ller’s\u00a0Shop ✅",
			"APP_URL=https://shop.example.org", "MAIL_FROM=Shop <shop@example.org>", "ALLOWED_HOSTS=shop.example.org,*.example.org", "SMTP_PORT=587",
			"REDIS_URL=redis://redis:6379/0", "AWS_REGION=eu-central-1", "S3_BUCKET=shop-uploads", "TOKEN_TTL=30d", "PASSWORD_LOGIN=false",
			"MAIL_PASSWORD=null", "NEXTAUTH_URL=https://shop.example.org", "AUTHOR=somebody", "DJANGO_SETTINGS_MODULE=shop.settings.production",
		},
		false: {
			"SESSION_SECRET=4f9d2c7be1a04c55", "DB_PASSWORD=postgres", "db_pass=word", "APP_KEY=base64:abc", "ADMIN_PIN=1234", "BASIC_AUTH=a:b",
			"DATABASE_URL=postgres://shop:word@db/shop", "MYSQL=shop:word@tcp(db)/shop", "ORACLE=shop/word@db", "CACHE=redis://:word@redis",
			"DB=host=db password=word", "API=https://example.org/v1?k=word", "CHAT=https://chat.example.org/services/team/channel/word",
			"STRIPE=sk_test_4eC39HqLyjWD", "MONITOR=https://example.org/3f2a9c1e", "ID=550e8400-e29b-41d4-a716-446655440000", "X=hunter2!",
			"X=correcthorsebatterystaple", "X=aBcDeFgH", "PEM=-----BEGIN\nabc", `ACCOUNT={"a": "b"}`, "X=4111111111111111", "KEY_FILE=Zm9vYmFyYmF6",
		},
	} {
		for _, line := range lines {
			name, value, _ := strings.Cut(line, "=")
			require.Equal(t, plain, IsPlainVariable(name, value), line)
		}
	}
}

func TestImportLeavesOutWhatItMustNotOverwrite(t *testing.T) {
	target := importTarget{
		settings: model.Settings{
			Uses: map[string]string{"db": "db/production"}, Access: &model.Access{PasswordSecret: "DOOR"},
			Backup: &model.Backup{Secrets: []string{"AWS_ACCESS_KEY_ID", "AWS_REGION"}},
		},
		passed: []string{"DATABASE_URL", "MODE"}, stored: []string{"DATABASE_URL", "MODE", "NODE_ENV"},
	}
	reserved := []string{"PORT", "FORGEYARD_TOKEN", "DB_HOST", "DB_PORT", "DOOR", "AWS_ACCESS_KEY_ID", "AWS_REGION", "BACKUP_RESTIC_PASSWORD", "BACKUP_B2_ACCOUNT_KEY"}
	values := map[string]string{
		"DATABASE_URL": "postgres://localhost/shop", "MODE": "new", "NODE_ENV": "production", "BACKUP_ENABLED": "true", "AWS_SESSION_TOKEN": "word",
	}
	for _, name := range reserved {
		values[name] = "word"
	}
	plan := planImport(values, target, importChoices{})
	leftOut := func() []string { return slices.Collect(maps.Keys(plan.LeftOut)) }
	require.ElementsMatch(t, append(reserved, "DATABASE_URL", "MODE", "NODE_ENV"), leftOut())
	require.Equal(t, []string{"BACKUP_ENABLED"}, plan.Plain)
	require.Equal(t, []string{"AWS_SESSION_TOKEN"}, plan.Secrets)
	require.Empty(t, plan.Local)

	plan = planImport(values, target, importChoices{plain: reserved, secret: []string{"BACKUP_ENABLED"}, replace: append(reserved, "DATABASE_URL")})
	require.ElementsMatch(t, append(reserved, "MODE", "NODE_ENV"), leftOut(), "no flag passes a reserved name")
	require.Equal(t, []string{"AWS_SESSION_TOKEN", "BACKUP_ENABLED", "DATABASE_URL"}, plan.Secrets)
	require.Equal(t, []string{"DATABASE_URL"}, plan.Local)

	plan = planImport(map[string]string{"RESTIC_PASSWORD": "a", "AWS_SECRET_ACCESS_KEY": "b"}, importTarget{}, importChoices{})
	require.Len(t, plan.LeftOut, 2, "the file is that of a backup which is not set up yet")

	for _, wrong := range []importChoices{{secret: []string{"MOOD"}}, {secret: []string{"MODE=new"}}, {plain: []string{"MODE"}, secret: []string{"MODE"}}} {
		require.Error(t, wrong.check(values))
	}
}

func TestImportReplacesNoValueThatWasMeantForTheEnvironment(t *testing.T) {
	target := importTarget{
		stored:       []string{"DATABASE_URL"},
		fromSettings: map[string]string{"DB_NAME": "shop", "TZ": "UTC"},
	}
	values := map[string]string{"DATABASE_URL": "sqlite:///db.sqlite3", "DB_NAME": "development", "TZ": "UTC"}
	for _, choices := range []importChoices{{}, {plain: []string{"DATABASE_URL"}}, {secret: []string{"DB_NAME"}}} {
		plan := planImport(values, target, choices)
		require.Equal(t, []string{"DATABASE_URL", "DB_NAME"}, slices.Sorted(maps.Keys(plan.LeftOut)))
		require.Equal(t, []string{"TZ"}, plan.Plain)
	}

	plan := planImport(values, target, importChoices{replace: []string{"DATABASE_URL", "DB_NAME"}})
	require.Equal(t, []string{"DB_NAME", "TZ"}, plan.Plain)
	require.Equal(t, []string{"DATABASE_URL"}, plan.Secrets, "the new value goes where the release looks for it")
}
