// This file signs and verifies the PROXY header of a passed connection.

package relay

import (
	"crypto/ecdh"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"net"
	"net/http"
	"net/netip"
	"slices"

	"github.com/pires/go-proxyproto"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// signatureField is the type of the header's field that holds the sender's public key, followed by the signature. It is
// in the range that the protocol leaves to applications, and differs from the types that AWS, Azure and Google use.
const signatureField proxyproto.PP2Type = 0xE6

func sharedSecret(own *ecdh.PrivateKey, other []byte) ([]byte, error) {
	public, err := ecdh.X25519().NewPublicKey(other)
	if err != nil {
		return nil, err
	}
	shared, err := own.ECDH(public)
	if err != nil {
		return nil, err
	}
	return hkdf.Key(sha256.New, shared, nil, "forgeyard-relay", sha256.Size)
}

// sign covers the sender's key too, so that a header is not valid in the opposite direction.
func (p *peer) sign(sender []byte, visitor netip.AddrPort) []byte {
	mac := hmac.New(sha256.New, p.secret)
	mac.Write(sender)
	mac.Write([]byte(plainAddress(visitor).String()))
	return mac.Sum(nil)
}

// plainAddress drops what a PROXY header does not carry.
func plainAddress(a netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(a.Addr().Unmap().WithZone(""), a.Port())
}

func (t *Table) header(to *peer, visitor netip.AddrPort) ([]byte, error) {
	// The receiver ignores the destination, but it must be of the source's family.
	source := net.TCPAddrFromAddrPort(plainAddress(visitor))
	header := proxyproto.HeaderProxyFromAddrs(2, source, source)
	field := proxyproto.TLV{Type: signatureField, Value: slices.Concat(t.own, to.sign(t.own, visitor))}
	if err := header.SetTLVs([]proxyproto.TLV{field}); err != nil {
		return nil, err
	}
	return header.Format()
}

// Sender identifies the host that has passed a connection on. It is that connection's local address, because the
// visitor has connected to the sender and not to this host.
type Sender string

// Network implements net.Addr.
func (Sender) Network() string { return "relay" }

func (Sender) String() string { return "another host" }

// SenderOf returns the host that has passed a request on, or false if none has.
func SenderOf(req *http.Request) (Sender, bool) {
	sender, isPassed := req.Context().Value(http.LocalAddrContextKey).(Sender)
	return sender, isPassed
}

// Verify returns the host that has signed a PROXY header, or "" if no host of the table has. claimsHost reports whether
// the header has a signature at all.
func (t *Table) Verify(header *proxyproto.Header) (sender Sender, claimsHost bool) {
	fields, _ := header.TLVs() // Malformed fields have no signature.
	i := slices.IndexFunc(fields, func(f proxyproto.TLV) bool { return f.Type == signatureField })
	if i < 0 || len(fields[i].Value) != wire.RelayKeySize+sha256.Size {
		return "", false
	}
	key, signature := fields[i].Value[:wire.RelayKeySize], fields[i].Value[wire.RelayKeySize:]
	source, isTCP := header.SourceAddr.(*net.TCPAddr)
	if p := t.peers[string(key)]; p != nil && isTCP && hmac.Equal(signature, p.sign(key, source.AddrPort())) {
		return Sender(key), true
	}
	return "", true
}
