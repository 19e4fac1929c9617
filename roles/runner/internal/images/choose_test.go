// This file tests how the images that a job pushes are matched to its declared outputs.

package images

import (
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/internal/registry"
)

func TestPushedImagesBecomeJobOutputs(t *testing.T) {
	const hash = "-0123456789abcdef0123456789abcdef"
	for name, c := range map[string]struct {
		outputs string // the outputs' names, which are also their tags
		pushes  string // Each push is written REPOSITORY:TAG:IMAGE. A ~ stands for the job's own repository in the registry.
		want    string // want has one result per output: the chosen image, "missing" or "ambiguous". A trailing "!" means that a warning is expected.
		unkept  []string
	}{
		"the variables":                    {outputs: "web worker", pushes: "~:worker:b ~:web:a", want: "a b"},
		"only the repository":              {outputs: "web worker", pushes: "~:latest:a", want: "a missing"},
		"the tag wins over latest":         {outputs: "web", pushes: "~:web:a ~:latest:b", want: "a"},
		"another repository":               {outputs: "web", pushes: "shop:latest:a", want: "a"},
		"a base beside the image":          {outputs: "web", pushes: "base:latest:b ~:latest:a", want: "a"},
		"an image below its base":          {outputs: "web", pushes: "~:latest:b ~/base:latest:c ~/app:latest:a", want: "a"},
		"an image is changed":              {outputs: "web", pushes: "~:web:b ~:web:a", want: "a"},
		"ko with a tag of its own":         {outputs: "web", pushes: "~/web:v1:a", want: "a"},
		"ko once for each output's tag":    {outputs: "x y", pushes: "~/web:x:a ~/worker:y:b", want: "a b"},
		"ko with the wrong program":        {outputs: "web worker", pushes: "~/migrate:latest:c ~/worker:latest:b", want: "missing b", unkept: []string{"migrate"}},
		"one image under two names":        {outputs: "web", pushes: "x:latest:a y:latest:a", want: "a"},
		"the same push twice":              {outputs: "web", pushes: "~:web:a ~:web:a", want: "a"},
		"ko with one program":              {outputs: "image", pushes: "~/web" + hash + ":sha256-a.sbom:s ~/web" + hash + ":latest:a", want: "a"},
		"ko with an output for each":       {outputs: "web worker", pushes: "~/worker" + hash + ":latest:b ~/web" + hash + ":latest:a", want: "a b"},
		"ko with the first output's tag":   {outputs: "web worker", pushes: "~/web:web:a ~/worker:web:b", want: "a b"},
		"ko with whole import paths":       {outputs: "web worker", pushes: "~/shop/web:latest:a ~/shop/worker:latest:b", want: "a b"},
		"ko without the first program":     {outputs: "web worker", pushes: "~/worker:latest:b", want: "missing b"},
		"ko with one output for both":      {outputs: "image", pushes: "~/web:latest:a ~/worker:latest:b", want: "ambiguous"},
		"ko with two programs of one name": {outputs: "web", pushes: "~/a/web:latest:a ~/b/web:latest:b", want: "ambiguous"},
		"ko with a program too many":       {outputs: "web", pushes: "~/web:latest:a ~/worker:latest:b", want: "a", unkept: []string{"worker"}},
		"ko --bare with two programs":      {outputs: "image", pushes: "~:latest:a ~:latest:b", want: "b!"},
	} {
		t.Run(name, func(t *testing.T) {
			var all []declared
			for name := range strings.FieldsSeq(c.outputs) {
				all = append(all, declared{name, name})
			}
			var pushed []registry.Push
			client := strings.Fields(name)[0] + "/1" // The first word of the test case's name, such as "ko", is used as the name of the pushing client.
			for push := range strings.FieldsSeq(strings.ReplaceAll(c.pushes, "~", repository)) {
				parts := strings.Split(push, ":")
				pushed = append(pushed, registry.Push{Repository: parts[0], Tag: parts[1], UserAgent: client, Image: v1.Descriptor{Digest: digest.Digest(parts[2])}})
			}
			pushes := classify(pushed)
			for i, want := range strings.Fields(c.want) {
				got := "missing"
				if found := candidates(pushes, all, i); len(found) > 0 {
					image, replaced, err := choose(all[i].name, found)
					got = image.Digest.String()
					if err != nil {
						got = "ambiguous"
					} else if replaced {
						got += "!"
					}
				}
				require.Equal(t, want, got, all[i].name)
			}
			require.Equal(t, c.unkept, unkept(pushes, all))
		})
	}
}
