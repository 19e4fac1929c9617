// What the pages about builds show.

package console

import (
	"net/url"

	"github.com/forgeyard/forgeyard/roles/source/model"
)

func (v *visit) builds() any {
	return read[model.BuildList](v, "/v1/builds?"+url.Values{"limit": {"30"}, "after": {v.query("after")}}.Encode())
}

// build is where a commit status leads: the build and, once it has one, its run.
func (v *visit) build() any {
	page := struct {
		Why model.Explanation
		Run runPage
	}{Why: read[model.Explanation](v, "/v1/builds/"+url.PathEscape(v.request.PathValue("id"))+"/why")}
	if b := page.Why.Build; b != nil && b.Run != "" {
		page.Run = v.runOf(b.Run)
	}
	return page
}
