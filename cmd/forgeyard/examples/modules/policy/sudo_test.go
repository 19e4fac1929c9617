// This file tests the forms in which a step may use sudo, or only mention it.

package main

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/forgeyard/forgeyard/roles/runner/model"
)

func TestSudoIsDetectedInScripts(t *testing.T) {
	for script, want := range map[string]bool{
		"sudo true": true, "make\n  /usr/bin/sudo make install": true, "make && sudo make install": true, "echo x | sudo tee /etc/x": true,
		"A=b sudo -E make": true, "if true; then sudo true; fi": true, "timeout 5 sudo true": true, `bash -c 'cd x; sudo true'`: true,
		`echo "$(sudo id)"`: true, "x=`sudo id`": true, "# it's a comment\nsudo true": true, "env \\\n sudo true": true,

		"": false, "go test ./...": false, `echo "do not use sudo; sudo is denied"`: false, "make # not; sudo make": false,
		"apt-get download sudo": false, "./sudoku": false, "TOOL=/usr/bin/sudo make": false, `echo "open $(`: false, `echo \`: false,
	} {
		assert.Equal(t, want, usesSudo(model.ShellArgv(script)), script)
	}
	assert.True(t, usesSudo([]string{"env", "A=b", "sudo", "true"}))
	assert.False(t, usesSudo([]string{"echo", "sudo"}))
}
