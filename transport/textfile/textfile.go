// Package textfile reads text files as editors and shells save them.
package textfile

import (
	"bytes"
	"encoding/binary"
	"unicode/utf16"
)

// Normalize returns a text file as UTF-8 with LF line ends and no byte order mark.
// It decodes UTF-16, which is what PowerShell's > writes. Other bytes stay as they are.
func Normalize(file []byte) []byte {
	switch {
	case len(file) < 2 || len(file)%2 != 0:
	case file[0] == 0xff && file[1] == 0xfe, file[0] != 0 && file[1] == 0:
		file = fromUTF16(file, binary.LittleEndian)
	case file[0] == 0xfe && file[1] == 0xff, file[0] == 0 && file[1] != 0:
		file = fromUTF16(file, binary.BigEndian)
	}
	file = bytes.TrimPrefix(file, []byte("\ufeff"))
	if !bytes.Contains(file, []byte("\n")) { // old Macs end lines with CR alone
		return bytes.ReplaceAll(file, []byte("\r"), []byte("\n"))
	}
	return bytes.ReplaceAll(file, []byte("\r\n"), []byte("\n"))
}

func fromUTF16(file []byte, order binary.ByteOrder) []byte {
	units := make([]uint16, len(file)/2)
	for i := range units {
		units[i] = order.Uint16(file[2*i:])
	}
	return []byte(string(utf16.Decode(units)))
}
