// What the pages about builds show.

package console

import (
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

func (v *visit) builds() any {
	return readWith(v, v.console.api.Builds, client.BuildFilter{Page: v.page()})
}

// build is where a commit status leads: the build and, once it has one, its run.
func (v *visit) build() any {
	page := struct {
		Why model.Explanation
		Run runPage
	}{Why: readWith(v, v.console.api.WhyBuild, v.request.PathValue("id"))}
	if b := page.Why.Build; b != nil && b.Run != "" {
		page.Run = v.runOf(b.Run)
	}
	return page
}
