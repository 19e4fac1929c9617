// This file tests that each variant of an input gives the same value as its plain form.

package userinput_test

import (
	"encoding/binary"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
)

func inUTF16(text string, order binary.AppendByteOrder) (out []byte) {
	for _, unit := range utf16.Encode([]rune(text)) {
		out = order.AppendUint16(out, unit)
	}
	return out
}

func TestTextInputNormalizesEncodingAndLineEndings(t *testing.T) {
	for name, file := range map[string][]byte{
		"clean":              []byte("aé😀\nb\n"),
		"BOM":                []byte("\ufeffaé😀\nb\n"),
		"CRLF":               []byte("aé😀\r\nb\r\n"),
		"CR":                 []byte("aé😀\rb\r"),
		"UTF-16 LE":          inUTF16("\ufeffaé😀\r\nb\r\n", binary.LittleEndian),
		"UTF-16 BE":          inUTF16("\ufeffaé😀\nb\n", binary.BigEndian),
		"UTF-16 without BOM": inUTF16("aé😀\nb\n", binary.LittleEndian),
	} {
		require.Equal(t, "aé😀\nb\n", string(userinput.Text(file)), name)
	}
	require.Equal(t, "fyt_1", userinput.Token(inUTF16("\ufeff \"fyt_1\"\r\n", binary.LittleEndian)))
}

func TestDurationAcceptsDaysAndSpaces(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"30d": 720 * time.Hour, "1d12h": 36 * time.Hour, "1.5d": 36 * time.Hour, "1h 30m": 90 * time.Minute, "0": 0, " 5s\r": 5 * time.Second,
	} {
		got, err := userinput.Duration(text)
		require.NoError(t, err, text)
		require.Equal(t, want, got, text)
	}
	for text, want := range map[string]string{"300": `"300s"`, "soon": `"30d"`, "999999999d": "not a duration", "": "not a duration"} {
		_, err := userinput.Duration(text)
		require.ErrorContains(t, err, want, text)
	}
}

func TestHidePasswordsMasksPasswordsInURLsAndConnectionStrings(t *testing.T) {
	for text, want := range map[string]string{
		`app: "postgres://u:s3cret@h/db",`:       `app: "postgres://u:******@h/db",`,
		`postgres://u:a@b/c#d@h/db`:              `postgres://u:*******@h/db`,
		`"host=h password='a b' user=u"`:         `"host=h password=***** user=u"`,
		`jdbc:postgresql://h/db?password=s3cret`: `jdbc:postgresql://h/db?password=******`,
		`https://ci.example.org:7480/v1`:         `https://ci.example.org:7480/v1`,
	} {
		require.Equal(t, want, userinput.HidePasswords(text))
	}
}
