// This file parses the TCP SYN packet with which a container's outbound connectivity is tested. It
// also builds the RST packet that a closed port would send in reply.

package wayout

import (
	"encoding/binary"
	"net/netip"
	"slices"
)

// probePort is the HTTPS port, because a firewall that allows only some ports most likely allows that one.
const probePort = 443

const (
	headerSize  = 20 // headerSize is the size of an IPv4 header and of a TCP header, without options.
	protocolTCP = 6
	versionIPv4 = 0x45 // versionIPv4 is the first byte of a header without options.

	flagSYN, flagRST, flagACK = 0x02, 0x04, 0x10
)

// refuse parses a TCP SYN packet. It returns the packet's source address, and the RST packet that refuses the connection. For other packets, answer is nil.
func refuse(packet []byte) (source netip.Addr, answer []byte) {
	if len(packet) < 2*headerSize || packet[0] != versionIPv4 || packet[9] != protocolTCP || packet[headerSize+13]&(flagSYN|flagACK) != flagSYN {
		return source, nil
	}
	from, to, request := packet[12:16], packet[16:20], packet[headerSize:]
	const timeToLive, dataOffset = 64, headerSize / 4 << 4
	ip := slices.Concat([]byte{versionIPv4, 0, 0, 2 * headerSize, 0, 0, 0, 0, timeToLive, protocolTCP, 0, 0}, to, from)
	binary.BigEndian.PutUint16(ip[10:], checksum(ip))

	tcp := make([]byte, headerSize)
	copy(tcp, slices.Concat(request[2:4], request[0:2])) // Swap the source and destination ports.
	binary.BigEndian.PutUint32(tcp[8:], binary.BigEndian.Uint32(request[4:])+1)
	tcp[12], tcp[13] = dataOffset, flagRST|flagACK
	binary.BigEndian.PutUint16(tcp[16:], checksum(slices.Concat(to, from, []byte{0, protocolTCP, 0, headerSize}, tcp)))
	return netip.AddrFrom4([4]byte(from)), append(ip, tcp...)
}

// checksum returns the Internet checksum of an even number of bytes.
func checksum(data []byte) uint16 {
	var sum uint32
	for word := range slices.Chunk(data, 2) {
		sum += uint32(binary.BigEndian.Uint16(word))
		sum = sum&0xffff + sum>>16
	}
	return ^uint16(sum)
}
