// This file tests reading secrets from hand-written .env files and from typed input.

package secretcmd

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/testkit/allocations"
	"github.com/forgeyard/forgeyard/testkit/corpus"
)

const sample = `# the shop
export DATABASE_URL=postgres://shop:pa$$w0rd#1@db/shop?sslmode=require&a=b # primary

  AUTHOR = O'Brien says "hello"
COLOUR=#fff
LITERAL='a\nb ${HOME} # c'
ESCAPED="a\nb \"c\" \\n \d \$x" # comment
PEM="-----BEGIN KEY-----
# not a comment
AB+/=
-----END KEY-----
"
JSON=` + "`{\"a\": 'b'}`" + `
EMPTY=
NOTHING= # to be filled in
COLOUR=#000`

func TestDotenvFileIsParsedInAnyEncoding(t *testing.T) {
	var utf16 []byte
	for _, b := range []byte(sample) {
		utf16 = append(utf16, b, 0)
	}
	for _, text := range []string{sample, sample + "\n", "\ufeff" + strings.ReplaceAll(sample, "\n", "\r\n"), "\xff\xfe" + string(utf16)} {
		env, err := parseDotenv(".env", []byte(text))
		require.NoError(t, err)
		require.Equal(t, map[string]string{
			"DATABASE_URL": "postgres://shop:pa$$w0rd#1@db/shop?sslmode=require&a=b", "AUTHOR": `O'Brien says "hello"`, "COLOUR": "#000",
			"LITERAL": `a\nb ${HOME} # c`, "ESCAPED": "a\nb \"c\" \\n \\d $x", "JSON": `{"a": 'b'}`,
			"PEM": "-----BEGIN KEY-----\n# not a comment\nAB+/=\n-----END KEY-----\n",
		}, env.values)
		require.Equal(t, []string{
			".env:2: DATABASE_URL has $$, which is stored as it is written; other tools expand it, except in '…'",
			".env:16: COLOUR is given again, and the last one counts",
			".env: left out, because the value is empty: EMPTY, NOTHING",
		}, env.warnings)
	}
}

func TestDotenvParserWarnsAboutValuesThatAShellWouldExpand(t *testing.T) {
	for value, form := range map[string]string{
		`db://$HOST/x`: "$NAME", `"db://$HOST"`: "$NAME", `${HOST:-x}`: "${…}", `$(cat key)`: "$(…)", `pa$$word`: "$$", "\"a\n$B\"": "$NAME", `"a\\$B"`: "$NAME",
		`'$HOST'`: "", `"\$HOST"`: "", `5$`: "", `a # $HOST`: "", `"a" # "$HOST"`: "",
	} {
		env, err := parseDotenv(".env", []byte("A="+value+"\nB=plain"))
		require.NoError(t, err, value)
		if form == "" {
			require.Empty(t, env.warnings, value)
			continue
		}
		require.Len(t, env.warnings, 1, value)
		require.Contains(t, env.warnings[0], "A has "+form+",", value)
	}
}

func TestDotenvErrorNamesTheLineButNotTheValue(t *testing.T) {
	for text, want := range map[string]string{
		"A=1\nB=\"hunter2\n":                     ".env:2: the value of B has no closing quote",
		"A=\"hunter2\nB=\"hunter2\"\n":           ".env:1: the value of A has text after its closing quote",
		"A='1\n2'\nKEY=-----\nhunter2\n":         ".env:4: the line is not NAME=value",
		"my-name=hunter2":                        ".env:1: the line is not NAME=value",
		"A=hunter2\xff":                          ".env:1: the value of A is not text",
		"A=" + strings.Repeat("hunter2", 10_000): ".env:1: the value of A has more than 65536 bytes",
	} {
		_, err := parseDotenv(".env", []byte(text))
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), "hunter2")
	}
}

func TestTrailingNewlineIsTrimmedFromASingleLineSecret(t *testing.T) {
	for raw, want := range map[string]string{
		"word\n": "word", "word\r\n": "word", " two words ": " two words ", "a\r\nb\n\n": "a\r\nb\n\n", "\xff\xfea\x00b\x00\r\x00\n\x00": "ab", "\ufeff'q'": "'q'",
	} {
		require.Equal(t, want, singleValue([]byte(raw)))
	}
}

func TestHiddenPromptHandlesEditingKeys(t *testing.T) {
	line, err := readHidden(iotest.OneByteReader(strings.NewReader("wrong\x15paß\x7fss\r")))
	require.NoError(t, err)
	require.Equal(t, "pass", string(line))
	_, err = readHidden(strings.NewReader("first\rsecond\r"))
	require.ErrorContains(t, err, "several were pasted")
	_, err = readHidden(strings.NewReader("half\x03"))
	require.ErrorIs(t, err, context.Canceled)
}

func FuzzDotenv(f *testing.F) {
	corpus.Add(f, "sample", sample)
	corpus.Add(f, "a backslash at the end", `A="\`)
	corpus.Add(f, "no closing quote", "A='1\nB=2\n")
	corpus.Add(f, "UTF-16", "\xff\xfeA\x00=\x001\x00")
	corpus.Add(f, "no name", "export =1\r\n")
	f.Fuzz(func(t *testing.T, text string) {
		env, err := parseDotenv(".env", []byte(text))
		if err != nil {
			require.ErrorIs(t, err, model.ErrInvalid)
		}
		for name, value := range env.values {
			require.NoError(t, model.CheckValue(name, value))
		}
	})
}

func TestImportWarnsIfAShellWouldMisreadTheBackupsPassword(t *testing.T) {
	for text, warns := range map[string]bool{
		"RESTIC_PASSWORD=a/b+c\nexport KEY='x $y' # a note\n": false,
		"RESTIC_PASSWORD=\"two words\"":                       false,
		"OTHER=abc\r\n":                                       false,
		"RESTIC_PASSWORD=abc\r\n":                             true,
		"\ufeffRESTIC_PASSWORD=abc\n":                         true,
		"BACKUP_RESTIC_PASSWORD=a$b\n":                        true,
		"RESTIC_PASSWORD=abc\nKEY = value\n":                  true,
	} {
		env, err := parseDotenv("backup.env", []byte(text))
		require.NoError(t, err)
		require.Equal(t, warns, shellWarnings([]byte(text), env.values) != nil, "%q", text)
	}
}

func TestNoDotenvFileAllocatesMoreThanAMultipleOfItsSize(t *testing.T) {
	lines := []string{"A=1\n", "A%d=$B\n", "A%d=\n", "A='\n\n'\n", `A="\n\$%d"` + "\n", "\n", "# %d\n", "A=“$(\n"}
	for seed := range uint64(10) {
		r, text := rand.New(rand.NewPCG(seed, 0)), []byte{}
		kinds := []string{lines[r.IntN(len(lines))], lines[r.IntN(len(lines))]}
		for len(text) < 50<<10 {
			text = append(text, strings.ReplaceAll(kinds[r.IntN(2)], "%d", fmt.Sprint(len(text)))...)
		}
		var err error
		used := allocations.Of(t, func() { _, err = parseDotenv(".env", text) })
		require.NoError(t, err)
		require.Less(t, used, 1000*len(text), "seed %d", seed)
	}
}
