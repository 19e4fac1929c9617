// This file tests how a change applies to the stored settings.

package api

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestSettingsChangeKeepsProtectionsAndChecksItsPrecondition(t *testing.T) {
	plain := model.Settings{Name: "shop/production", Hosts: []string{"web"}, Listen: ":80"}
	quiet, loud, portless := plain, plain, plain
	quiet.Background, loud.Background, portless.Listen = new(false), new(true), ""
	stored := storedSettings{Settings: quiet, text: new("")}
	damaged := storedSettings{Settings: quiet, text: new(""), damaged: true}
	type change = model.SettingsChange
	for name, c := range map[string]struct {
		in     change
		stored storedSettings
		want   model.Settings
		err    error
	}{
		"omitted":           {in: change{Settings: plain}, stored: stored, want: quiet},
		"removed":           {in: change{Settings: plain, Remove: []string{"background"}}, stored: stored, want: plain},
		"overridden":        {in: change{Settings: loud, Expect: new(digestOf(quiet))}, stored: stored, want: loud},
		"no protection":     {in: change{Settings: plain}, stored: storedSettings{Settings: loud, text: new("")}, want: plain},
		"does not fit":      {in: change{Settings: portless}, stored: stored, err: model.ErrInvalid},
		"new":               {in: change{Settings: plain, Expect: new("")}, want: plain},
		"repeated":          {in: change{Settings: quiet, Expect: new(digestOf(plain))}, stored: stored, want: quiet},
		"changed meanwhile": {in: change{Settings: loud, Expect: new(digestOf(plain))}, stored: stored, err: model.ErrSettingsChanged},
		"created meanwhile": {in: change{Settings: loud, Expect: new("")}, stored: stored, err: model.ErrSettingsChanged},
		"deleted meanwhile": {in: change{Settings: loud, Expect: new(digestOf(quiet))}, err: model.ErrSettingsChanged},
		"damaged":           {in: change{Settings: plain}, stored: damaged, want: quiet},
		"damaged meanwhile": {in: change{Settings: plain, Expect: new("")}, stored: damaged, err: model.ErrState},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := applyChange(c.in, c.stored)
			require.ErrorIs(t, err, c.err)
			if err == nil {
				require.Equal(t, c.want, got)
			}
		})
	}
	require.Error(t, checkChange(change{Settings: plain}, "shop/staging"), "permissions are checked for the name in the path")
	require.Error(t, checkChange(change{Settings: plain, Remove: []string{"acess"}}, plain.Name))
}
