// This file gives labels to the hosts that a command has added.

package installer

import (
	"context"
	"strings"

	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// Label gives labels to deploy hosts. It returns notes on how that affects the environments' data.
func Label(ctx context.Context, in Installer, hosts, labels []string) (notes []string, err error) {
	for _, host := range hosts {
		labelled, err := call(ctx, in, in.Folder.Hosts, func(c API, ctx context.Context) (service.Host, error) {
			return c.LabelHost(ctx, in.label(host), service.LabelRequest{Add: labels})
		})
		if err != nil {
			return notes, errHost.Because("%s did not get the labels %s: %v", host, strings.Join(labels, ","), err)
		}
		notes = append(notes, labelled.Notes...)
	}
	return notes, nil
}
